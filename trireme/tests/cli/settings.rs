//! Settings from outside the property file, and files in other encodings.

use std::path::Path;
use std::process::Command;

use crate::TRIREME;

/// Runs `trireme ROLE -c app.conf -p` in `dir`. Returns whether it succeeded, and all of its output.
fn print(dir: &Path, role: &str, conf: impl AsRef<[u8]>, variables: &[(&str, &str)]) -> (bool, String) {
    std::fs::write(dir.join("app.conf"), conf).unwrap();
    let mut command = Command::new(TRIREME);
    command.args([role, "-c", "app.conf", "-p"]).current_dir(dir).env_clear().envs(variables.iter().copied());
    let output = command.output().unwrap();
    (output.status.success(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

#[test]
fn tls_settings_in_java_options_and_in_the_tls_file_are_honored() {
    let dir = tempfile::tempdir().unwrap();
    for name in ["tls.properties", "my tls.properties"] {
        std::fs::write(dir.path().join(name), "tls.server.mode=enforcing\n").unwrap();
    }
    std::fs::write(
        dir.path().join("jvm.args"),
        "# -Dtls.enable=false\r\n-Xmx1g\r\n-Dtls.server.mode=enforcing\r\n",
    )
    .unwrap();
    let enforcing = "-Xmx1g \"-Dtls.server.mode=enforcing\"";
    for role in ["broker", "namesrv"] {
        for (conf, variable, options, is_accepted, expected) in [
            ("", "JAVA_OPT", enforcing, true, "tls.server.mode=enforcing\n"),
            (
                "",
                "JAVA_OPT",
                "'-Xmx1g -Dtls.server.mode=enforcing -Xms1g'",
                true,
                "tls.server.mode=enforcing\n",
            ),
            ("", "JAVA_OPT", "-Dtls.config.file=\"my tls.properties\"", true, "tls.server.mode=enforcing\n"),
            ("", "JAVA_OPT", "-Dtls.server.mode=enforcing '", false, "JAVA_OPT has an unmatched quote"),
            ("", "JAVA_OPT", "-Xmx1g #x -Dtls.server.mode=enforcing", false, "would be ignored"),
            ("", "JAVA_OPT", "\u{2013}Dtls.server.mode=enforcing", false, "would be ignored"),
            ("", "JAVA_OPT", "-D tls.server.mode=enforcing", false, "-D without a name"),
            ("", "JAVA_OPT", "-Xms1g @jvm.args", true, "tls.server.mode=enforcing\n"),
            ("", "JAVA_OPT", "@missing.args", false, "cannot read the configuration missing.args"),
            ("", "JAVA_OPT_EXT", enforcing, true, "tls.server.mode=enforcing\n"),
            ("", "JAVA_OPT", "-Dtls.config.file=tls.properties", true, "tls.server.mode=enforcing\n"),
            ("tls.config.file=tls.properties", "JAVA_OPT", "", true, "tls.server.mode=enforcing\n"),
            ("", "JAVA_OPT_EXT", "-Duser.home=/opt", true, "user.home (environment variable JAVA_OPT_EXT)"),
            ("tls.config.file=missing", "JAVA_OPT", "", false, "cannot read the configuration missing"),
            ("tls.server.mode=permissive", "JAVA_OPT", enforcing, false, "remove one of them"),
            ("", "JAVA_OPT", "-Dtls.server.mode=enforce", false, "environment variable JAVA_OPT"),
        ] {
            let conf = format!("listenPort=20000\n{conf}");
            let (succeeded, output) = print(dir.path(), role, &conf, &[(variable, options)]);
            assert!(
                succeeded == is_accepted && output.contains(expected),
                "{role} {conf} {options}: {output}"
            );
        }
    }
    let utf_16: Vec<_> = "-Dtls.server.mode=enforcing".encode_utf16().flat_map(u16::to_le_bytes).collect();
    for (arguments, expected) in [
        (&utf_16[..], "jvm.args line 1: "),
        (b"-Xmx1g\ntls.server.mode=enforcing", "jvm.args line 2: a TLS option"),
        (b"@other.args", "jvm.args line 1: an argument file"),
        (b"-Dtls.server.mode=enforce", "jvm.args line 1: invalid value"),
        (b"#c\r-Dtls.server.mode=enforcing # -Dtls.enable=false\r", "tls.server.mode=enforcing\n"),
    ] {
        std::fs::write(dir.path().join("jvm.args"), arguments).unwrap();
        let (_, output) = print(dir.path(), "proxy", "namesrvAddr=ns:1", &[("JAVA_OPT", "@jvm.args")]);
        assert!(output.contains(expected), "{expected}: {output}");
    }
    let (_, output) = print(dir.path(), "broker", "brokerName=a", &[("JAVA_OPT", enforcing)]);
    assert!(output.contains("tls.enable=true\n"), "{output}");
}

#[test]
fn a_file_gives_what_was_meant_or_names_its_line() {
    let dir = tempfile::tempdir().unwrap();
    let utf_16: Vec<_> = "\u{feff}listenPort=20000\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
    let gbk_comment = [&b"# \xd7\xa2\xca\xcd\xe6\n"[..], "storePathRootDir=/data/消息".as_bytes()].concat();
    for (role, conf, is_accepted, expected) in [
        ("broker", &gbk_comment[..], true, "storePathRootDir=/data/消息\n"),
        ("broker", b"brokerName=a\nstorePathRootDir=/data/\xcf\xfb", false, "line 2: the text is neither"),
        (
            "broker",
            b"brokerName=a\nfileReserveTime=720",
            false,
            "line 2: unknown property fileReserveTime; did",
        ),
        (
            "broker",
            b"storePathRootDir=/data/store # SSD",
            false,
            "line 1: the value of storePathRootDir includes",
        ),
        (
            "broker",
            b"brokerName=a\nisEnableBatchPush=true\ncolor=red\n;listenPort=1",
            true,
            "color is ignored",
        ),
        ("broker", b"rocketmq.broker.aclEnable=true", false, "line 1: this looks like the security setting"),
        ("broker", b"brokerName=a\nauth:\n  enabled: true", false, "line 2: properties cannot be nested"),
        ("broker", b"enableACL=true", false, "write aclEnable="),
        ("broker", b"ROCKETMQ_AUTHENTICATION_ENABLED=true", false, "write authenticationEnabled="),
        ("broker", b"rocketmq.broker.enableAuth=true", false, "this looks like the security setting"),
        (
            "namesrv",
            b"tls:\n  server:\n    authClient: false\n    mode: enforcing",
            false,
            "line 1: properties cannot",
        ),
        ("namesrv", b"bindAdress=127.0.0.1", false, "did you mean bindAddress?"),
        ("namesrv", b"listenPort=20000\nhaListenPort=20001", true, "listenPort=20000\n"),
        ("namesrv", &[&utf_16[..], b"bindAddress=::1\n"].concat(), false, "line 2: "),
        ("namesrv", b"listenPort=20000\nregisterSecretPath=/etc/secret", false, "write registerSecretFile="),
        (
            "namesrv",
            b"# A comment that is long enough\nregisterSecretFile=app.conf",
            false,
            "that is a comment",
        ),
        ("proxy", b"namesrvAddr=ns:1\nlistenport=1", false, "did you mean listenPort?"),
    ] {
        let (succeeded, output) = print(dir.path(), role, conf, &[]);
        assert!(succeeded == is_accepted && output.contains(expected), "{expected}: {output}");
    }
}

#[test]
fn a_name_server_reads_its_secret_from_a_utf_16_file() {
    let dir = tempfile::tempdir().unwrap();
    let conf: Vec<_> = "\u{feff}registerSecret=short\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
    let (succeeded, output) = print(dir.path(), "namesrv", conf, &[]);
    assert!(!succeeded && output.contains("registerSecret has 5 characters"), "{output}");
}

#[test]
fn a_security_setting_in_the_proxy_file_is_applied_or_stops_the_start() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::create_dir(dir.path().join("conf")).unwrap();
    let enforcing =
        "\u{feff}{\r\n // a comment\r\n\"authenticationEnabled\": true, \"grpcServerPort\": 28081}";
    for (json, args, is_accepted, expected) in [
        (enforcing, "-p -pc conf/rmq-proxy.json", true, "accessMode=enforce\n"),
        (enforcing, "-p --enable-proxy", true, "grpcServerPort=28081\n"),
        (enforcing, "-p -pc=conf/rmq-proxy.json", true, "accessMode=enforce\n"),
        (r#"{"namesrvAddr":"ns:1"}"#, "-p --enable-proxy", true, "namesrvAddr=ns:1\n"),
        ("{\"namesrvAddr\":\"ns:1\", // ours\n}", "-p --enable-proxy", true, "namesrvAddr=ns:1\n"),
        (r#"{"tlsTestModeEnable":false}"#, "-p --enable-proxy", false, "needs tlsCertPath"),
        (
            r#"{"proxy":{"authenticationEnabled":true}}"#,
            "-p --enable-proxy",
            false,
            "line 1: the security settings",
        ),
        (r#"{"accessMode":"enforce"}"#, "-p --enable-proxy", false, "line 1: the security settings"),
        (enforcing, "-p", true, "accessMode=off\n"),
        (enforcing, "-p --enable-proxy --set authenticationEnabled=false", false, "remove one of them"),
        (
            enforcing,
            "-pc missing.json --set listenPort=nine",
            false,
            "cannot read the configuration missing.json",
        ),
        (r#"{"rocketMQClusterName":"A"}"#, "-p --enable-proxy", true, "ignoring rocketMQClusterName"),
        (r#"{"authenticationEnable":true}"#, "-p --enable-proxy", false, "authenticationEnabled"),
        (r#"{"enableACL":true}"#, "-p --enable-proxy", false, "importAcl"),
        (r#"{"tlsCertPath":"no.pem","tlsKeyPath":"no.pem"}"#, "-p --enable-proxy", false, "no.pem"),
        ("authenticationEnabled=true", "-p --enable-proxy", false, "not a JSON object"),
    ] {
        std::fs::write(dir.path().join("conf/rmq-proxy.json"), json).unwrap();
        let mut command = Command::new(TRIREME);
        command
            .arg("broker")
            .args(args.split(' '))
            .current_dir(&dir)
            .env_clear()
            .env("ROCKETMQ_HOME", dir.path());
        let output = command.output().unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(output.status.success() == is_accepted && text.contains(expected), "{json} {args}: {text}");
    }
}

#[test]
fn the_proxy_file_is_found_beside_the_script_or_through_a_java_option() {
    let dir = tempfile::tempdir().unwrap();
    let [file, script] = ["conf/rmq-proxy.json", "bin/mqbroker"].map(|name| dir.path().join(name));
    let wrapper = Command::new(TRIREME).args(["conf", "mqbroker"]).output().unwrap().stdout;
    for (path, content) in [(&file, &br#"{"authenticationEnabled": true}"#[..]), (&script, &wrapper)] {
        std::fs::create_dir(path.parent().unwrap()).unwrap();
        std::fs::write(path, content).unwrap();
    }
    let option = format!("-Dcom.rocketmq.proxy.configPath={}", file.display());
    for (program, first, option) in [("/bin/sh", script.to_str().unwrap(), ""), (TRIREME, "broker", &option)]
    {
        let output = Command::new(program)
            .args([first, "--enable-proxy", "-p"])
            .env_clear()
            .env("JAVA_OPT_EXT", option)
            .output()
            .unwrap();
        assert!(String::from_utf8_lossy(&output.stdout).contains("accessMode=enforce\n"), "{output:?}");
    }
}

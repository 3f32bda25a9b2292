//! This machine's S3 settings: the `AWS_` environment variables, on top of a profile in AWS's two files.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use configparser::ini::Ini;
use platform::{Disk, OsDisk, check_decoded, read_text};

const FILE_BYTES_MAX: u64 = 1 << 20;
const KEYS: [&str; 3] = ["access_key_id", "secret_access_key", "session_token"];

/// By the variable's name, in lower case and without `aws_`.
pub(crate) type Profile = BTreeMap<String, String>;

/// Blocks on the disk.
pub(crate) fn read() -> io::Result<Profile> {
    let variables = std::env::vars_os().filter_map(|(name, value)| {
        Some((name.to_str()?.strip_prefix("AWS_")?.to_lowercase(), value.to_str()?.trim().to_owned()))
    });
    merge(
        variables.filter(|(_, value)| !value.is_empty()).collect(),
        &std::env::home_dir().unwrap_or_else(|| "/".into()),
    )
}

fn merge(variables: Profile, home: &Path) -> io::Result<Profile> {
    let (name, mut profile) = (variables.get("profile").map_or("default", String::as_str), Profile::new());
    for (variable, default) in
        [("config_file", ".aws/config"), ("shared_credentials_file", ".aws/credentials")]
    {
        let path = variables.get(variable).map_or(home.join(default), Into::into);
        if variables.contains_key(variable) || OsDisk.exists(&path) {
            let settings = read_profile(&path, name)
                .map_err(|error| io::Error::other(format!("cannot read {}: {error}", path.display())))?;
            profile.extend(settings);
        }
    }
    // A token belongs to its key.
    if variables.contains_key(KEYS[0]) {
        profile.retain(|name, _| !KEYS.contains(&name.as_str()));
    }
    profile.extend(variables);
    Ok(profile)
}

/// Nested settings, such as those below `s3 =`, count like the others.
fn read_profile(path: &Path, wanted: &str) -> io::Result<Profile> {
    let mut ini = Ini::new_cs();
    ini.set_inline_comment_symbols(Some(&[]));
    let mut profile = Profile::new();
    for (section, settings) in
        ini.read(read_text(&OsDisk, path, FILE_BYTES_MAX)?).map_err(io::Error::other)?
    {
        check_decoded(&section).map_err(io::Error::other)?;
        if section.trim_start_matches("profile ").trim() != wanted {
            continue;
        }
        for (name, value) in settings {
            let value = value.unwrap_or_default();
            check_decoded(&name)
                .and(check_decoded(&value))
                .map_err(|error| io::Error::other(format!("{name}: {error}")))?;
            profile.insert(name.to_lowercase().trim_start_matches("aws_").to_owned(), value);
        }
    }
    profile.retain(|_, value| !value.is_empty());
    Ok(profile)
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    fn merged(text: &str, variables: &[(&str, &str)]) -> io::Result<Vec<String>> {
        let mut file = tempfile::NamedTempFile::new().unwrap();
        file.write_all(text.as_bytes()).unwrap();
        let all = variables.iter().copied().chain([("config_file", file.path().to_str().unwrap())]);
        let mut profile =
            merge(all.map(|(name, value)| (name.into(), value.into())).collect(), Path::new("/nowhere"))?;
        profile.remove("config_file");
        Ok(profile.into_values().collect())
    }

    #[test]
    fn the_environment_overrides_the_selected_profile() {
        let text = "\u{feff}[default]\r\nAWS_ACCESS_KEY_ID = a \r\naws_session_token: t==\r\n#region=r\r\n[profile p]\ns3 =\n  addressing_style = virtual";
        assert_eq!(merged(text, &[]).unwrap(), ["a", "t=="]);
        assert_eq!(merged(text, &[("access_key_id", "b")]).unwrap(), ["b"]);
        assert_eq!(merged(text, &[("profile", "p")]).unwrap(), ["virtual", "p"]);
        assert!(merged("[\0d\0]\0\n\0", &[]).unwrap_err().to_string().contains("UTF-8"));
    }
}

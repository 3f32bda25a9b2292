//! This machine's S3 settings: the `AWS_` environment variables, on top of a profile in AWS's two files.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use platform::{Disk, OpenMode, OsDisk};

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
            let text = read_text(&path)
                .map_err(|error| io::Error::other(format!("cannot read {}: {error}", path.display())))?;
            profile.extend(parse(&text, name));
        }
    }
    // A token belongs to its key.
    if variables.contains_key(KEYS[0]) {
        profile.retain(|name, _| !KEYS.contains(&name.as_str()));
    }
    profile.extend(variables);
    Ok(profile)
}

fn read_text(path: &Path) -> io::Result<String> {
    let file = OsDisk.open(path, OpenMode::Read)?;
    let mut bytes = vec![0; file.len()?.min(FILE_BYTES_MAX) as usize];
    file.read_exact_at(&mut bytes, 0)?;
    if bytes.contains(&0) {
        return Err(io::Error::other("it is not saved as UTF-8"));
    }
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// Nested settings, such as those below `s3 =`, count like the others.
fn parse(text: &str, wanted: &str) -> Profile {
    let (mut profile, mut is_wanted) = (Profile::new(), false);
    for line in text.trim_start_matches('\u{feff}').split(['\n', '\r']).map(str::trim) {
        if let Some((section, _)) = line.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
            is_wanted = section.trim().trim_start_matches("profile ").trim() == wanted;
        } else if let Some((name, value)) = line
            .split_once(['=', ':'])
            .filter(|(_, value)| is_wanted && !value.is_empty() && !line.starts_with(['#', ';']))
        {
            profile.insert(
                name.trim().to_lowercase().trim_start_matches("aws_").to_owned(),
                value.trim().to_owned(),
            );
        }
    }
    profile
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
        assert!(merged("[\0d\0", &[]).unwrap_err().to_string().contains("UTF-8"));
    }
}

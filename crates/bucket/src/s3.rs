//! Builds an S3 client from a profile. The library panics on a malformed header or URL, so every value is checked first.

use std::io;
use std::time::Duration;

use object_store::ClientOptions;
use object_store::aws::{AmazonS3, AmazonS3Builder};
use reqwest::Url;

use crate::error::convert;
use crate::profile::Profile;
use crate::retry::Retries;

/// The settings with which the library finds credentials without asking the instance metadata service.
const CREDENTIALS: [&[&str]; 4] = [
    &["access_key_id", "secret_access_key"],
    &["web_identity_token_file", "role_arn"],
    &["container_credentials_relative_uri"],
    &["container_credentials_full_uri", "container_authorization_token_file"],
];
const OPTIONAL: [&str; 2] = ["session_token", "role_session_name"];
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

pub(crate) fn build(bucket: &str, profile: &Profile, retries: Retries) -> io::Result<AmazonS3> {
    let has_credentials =
        CREDENTIALS.iter().any(|names| names.iter().all(|name| profile.contains_key(*name)));
    if !has_credentials && value(profile, &["ec2_metadata_disabled"])? != Some("false") {
        return Err(io::Error::other(
            "no credentials; set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, write ~/.aws/credentials, or allow an \
             instance role with AWS_EC2_METADATA_DISABLED=false",
        ));
    }
    let region = value(profile, &["region", "default_region"])?.unwrap_or("us-east-1");
    let endpoint = bucket_endpoint(bucket, region, profile)?;
    let is_plaintext = endpoint.starts_with("http:");
    // It fails only if there is one already.
    #[expect(deprecated, reason = "the alternative needs CMake and a long build")]
    let _ = rustls::crypto::ring::default_provider().install_default();
    let options = ClientOptions::new()
        .with_allow_http(is_plaintext)
        .with_no_system_certificates(is_plaintext)
        .with_connect_timeout(CONNECT_TIMEOUT)
        .with_timeout_disabled();
    let mut builder = AmazonS3Builder::new()
        .with_client_options(options)
        .with_bucket_name(bucket)
        .with_region(region)
        .with_endpoint(endpoint)
        // This only tells the library that the endpoint names the bucket already.
        .with_virtual_hosted_style_request(true)
        // Some compatible services lack `DeleteObjects`.
        .with_disable_bulk_delete(true)
        .with_retry(retries.into());
    for name in CREDENTIALS.concat().into_iter().chain(OPTIONAL) {
        if let Some(value) = value(profile, &[name])? {
            builder =
                builder.with_config(format!("aws_{name}").parse().map_err(|error| convert(&error))?, value);
        }
    }
    builder.build().map_err(|error| convert(&error))
}

/// The first of these settings that is present.
fn value<'a>(profile: &'a Profile, names: &[&str]) -> io::Result<Option<&'a str>> {
    match names.iter().find_map(|name| profile.get_key_value(*name)) {
        Some((name, value)) if !value.chars().all(|c| c.is_ascii_graphic()) => Err(io::Error::other(
            format!("the setting {name} contains a space, or a character that is not ASCII"),
        )),
        found => Ok(found.map(|(_, value)| value.as_str())),
    }
}

fn bucket_endpoint(bucket: &str, region: &str, profile: &Profile) -> io::Result<String> {
    let custom = value(profile, &["endpoint_url_s3", "endpoint_url", "endpoint"])?;
    let is_virtual = match value(profile, &["addressing_style"])? {
        // AWS's certificates do not cover a bucket name with dots.
        None | Some("auto") => custom.is_none() && !bucket.contains('.'),
        Some("path") => false,
        Some("virtual") => true,
        Some(_) => return Err(io::Error::other("addressing_style must be path, virtual or auto")),
    };
    let aws =
        format!("https://s3.{region}.amazonaws.com{}", if region.starts_with("cn-") { ".cn" } else { "" });
    let base = custom.unwrap_or(&aws).trim_end_matches('/');
    let url = if is_virtual {
        base.replacen("://", &format!("://{bucket}."), 1)
    } else {
        format!("{base}/{bucket}")
    };
    let is_plain = url.chars().all(|c| c.is_ascii_alphanumeric() || "-_.:/[]".contains(c));
    match Url::parse(&url) {
        Ok(url) if is_plain && ["http", "https"].contains(&url.scheme()) => {
            Ok(url.as_str().trim_end_matches('/').to_owned())
        }
        _ => Err(io::Error::other(
            "the endpoint or the region is invalid; expected a URL such as https://host:9000, with a host name if addressing_style is virtual",
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn profile(settings: &[(&str, &str)]) -> Profile {
        settings.iter().map(|&(name, value)| (name.into(), value.into())).collect()
    }

    #[test]
    fn the_endpoint_names_the_bucket_in_either_style() {
        let endpoint = |bucket, settings: &[_]| bucket_endpoint(bucket, "eu-west-1", &profile(settings)).ok();
        let (custom, by_host) = (("endpoint_url", "http://store:9000/"), ("addressing_style", "virtual"));
        assert_eq!(endpoint("b", &[]).unwrap(), "https://b.s3.eu-west-1.amazonaws.com");
        assert_eq!(endpoint("b.c", &[]).unwrap(), "https://s3.eu-west-1.amazonaws.com/b.c");
        assert_eq!(endpoint("b", &[custom]).unwrap(), "http://store:9000/b");
        assert_eq!(endpoint("b", &[custom, by_host]).unwrap(), "http://b.store:9000");
        for url in
            ["store:9000", "http://a:b@store", "\"http://store\"", "http://store:x", "http://127.0.0.1"]
        {
            assert_eq!(endpoint("b", &[("endpoint_url", url), by_host]), None, "{url}");
        }
    }

    #[test]
    fn credentials_must_be_complete_and_well_formed() {
        let build = |settings: &[_]| {
            build(
                "b",
                &profile(&[settings, &[("endpoint_url", "http://127.0.0.1:1")]].concat()),
                Retries::Few,
            )
        };
        assert!(build(&[("role_arn", "a")]).unwrap_err().to_string().contains("no credentials"));
        let error = build(&[("access_key_id", "a\nb"), ("secret_access_key", "s")]).unwrap_err();
        assert!(error.to_string().contains("access_key_id"));
        for names in CREDENTIALS {
            build(&names.iter().chain(&OPTIONAL).map(|name| (*name, "x")).collect::<Vec<_>>()).unwrap();
        }
    }
}

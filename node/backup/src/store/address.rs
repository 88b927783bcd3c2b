//! Reads the name of a place. One that was probably meant otherwise is refused, because a backup to it would succeed.

use std::path::PathBuf;

use environment::exit::{Exit, Problem};
use object_store::ObjectStoreScheme;
use url::Url;

/// Where a place is.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Address {
    Folder(PathBuf),
    Bucket(Url),
}

impl Address {
    pub(super) fn parse(name: &str) -> Result<Self, Problem> {
        Self::read(name).map_err(|hint| {
            Problem::new(
                Exit::Usage,
                format!("`{}` is no place for backups", without_password(name)),
            )
            .hint(hint)
        })
    }

    fn read(name: &str) -> Result<Self, String> {
        if name.is_empty() || name.trim() != name || name.contains(char::is_control) {
            return Err(
                "name a folder or `s3://bucket/path`, without spaces or line ends around it"
                    .to_owned(),
            );
        }
        if name.starts_with(['~', '$', '\\']) {
            return Err(
                "write out the folder's path on this machine, as in /mnt/backups/psp".to_owned(),
            );
        }
        let Some((scheme, rest)) = name
            .split_once(':')
            .filter(|(scheme, _)| !scheme.contains('/'))
        else {
            return Ok(Self::Folder(name.into()));
        };
        let (url, path) = (
            Url::parse(name).ok().filter(|_| rest.starts_with("//")),
            rest.trim_start_matches('/'),
        );
        if url.as_ref().is_some_and(|url| {
            !url.username().is_empty() || url.query().is_some() || url.fragment().is_some()
        }) {
            return Err("a URL has only the bucket and a path: credentials and settings belong in `AWS_` variables".to_owned());
        }
        match (scheme.to_ascii_lowercase().as_str(), url) {
            ("file", url) => url.and_then(|url| url.to_file_path().ok()).map(Self::Folder).ok_or_else(|| format!("did you mean file:///{path}?")),
            (_, Some(url)) if url.port().is_none() && matches!(ObjectStoreScheme::parse(&url), Ok((ObjectStoreScheme::AmazonS3, _))) => Ok(Self::Bucket(url)),
            ("s3" | "s3a" | "http" | "https", Some(url)) if url.has_host() => Err("name the server in AWS_ENDPOINT_URL, and the place as s3://bucket/path".to_owned()),
            ("s3" | "s3a", _) => Err(format!("did you mean s3://{}?", without_password(path))),
            (_, Some(_)) => Err("only folders and s3://bucket/path store backups".to_owned()),
            // A date in a folder's name, as in `psp-2027-01-01T03:00`.
            _ if !scheme.contains('@') && rest.starts_with(|next: char| next.is_ascii_digit()) && !rest.contains('/') => Ok(Self::Folder(name.into())),
            _ => Err("mount the other machine's folder, and name its path here. A local folder of this name needs `./` before it".to_owned()),
        }
    }
}

/// The name without what may be credentials.
fn without_password(name: &str) -> String {
    let name = name.split('?').next().unwrap_or(name);
    let name = name
        .rsplit_once('@')
        .filter(|(user, _)| user.contains(':'))
        .map_or(name, |(_, rest)| rest);
    name.escape_debug().to_string()
}

#[test]
fn a_name_that_was_meant_otherwise_is_refused_with_a_hint() {
    for (name, hint) in [
        ("s3:/bucket/psp", "s3://bucket/psp?"),
        ("S3:bucket", "s3://bucket?"),
        ("s3:///bucket", "s3://bucket?"),
        ("s3://nas:9000/bucket", "AWS_ENDPOINT_URL"),
        ("http://nas:9000/bucket", "AWS_ENDPOINT_URL"),
        ("s3://id:hidden@bucket", "credentials"),
        ("backup@nas:/psp", "mount"),
        ("nas:psp", "mount"),
        ("memory:///x", "only folders"),
        ("gs://bucket", "only folders"),
        ("file://mnt/psp", "file:///mnt/psp?"),
        ("~/psp", "write out"),
        ("/mnt/psp\r", "line ends"),
        ("", "name a folder"),
    ] {
        let problem = Address::parse(name).unwrap_err();
        assert!(
            problem.advice().unwrap().contains(hint),
            "{name}: {problem:?}"
        );
        assert!(!format!("{problem:?}").contains("hidden"));
    }
    for (name, folder) in [
        ("file:///mnt/a%20b", "/mnt/a b"),
        ("./nas:psp", "./nas:psp"),
        ("psp-03:00", "psp-03:00"),
    ] {
        assert_eq!(
            Address::parse(name).unwrap(),
            Address::Folder(folder.into())
        );
    }
}

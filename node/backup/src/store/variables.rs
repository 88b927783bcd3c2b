//! The `AWS_` variables that set up a bucket. One that cannot be followed is refused, and no message has its value.

use environment::exit::{Exit, OrProblem as _, Problem};
use object_store::aws::AmazonS3ConfigKey;
use object_store::{Certificate, ClientOptions};
use url::Url;

/// The variables that begin with `AWS_` and are not empty: names in upper case, values without spaces around them.
pub(super) struct Variables(pub(super) Vec<(String, String)>);

impl Variables {
    pub(super) fn read(all: impl IntoIterator<Item = (String, String)>) -> Result<Self, Problem> {
        let all = all.into_iter().map(|(name, value)| {
            (
                name.to_ascii_uppercase(),
                value.trim().trim_start_matches('\u{feff}').to_owned(),
            )
        });
        let read = Self(
            all.filter(|(name, value)| name.starts_with("AWS_") && !value.is_empty())
                .collect(),
        );
        let refuse = |text: String, hint: &str| Err(Problem::new(Exit::Config, text).hint(hint));
        for (name, value) in &read.0 {
            if ENDPOINTS.contains(&name.to_ascii_lowercase().as_str()) && !is_endpoint(value) {
                return refuse(
                    format!("{name} is not the URL of a server"),
                    "write it as in https://s3.example.com or http://nas:9000",
                );
            }
            let is_in_header = ["KEY_ID", "TOKEN", "REGION"]
                .iter()
                .any(|end| name.ends_with(end));
            let is_plain = |letter: char| {
                if name.ends_with("REGION") {
                    letter.is_ascii_alphanumeric() || "-_.".contains(letter)
                } else {
                    letter.is_ascii_graphic()
                }
            };
            if is_in_header
                && name
                    .to_ascii_lowercase()
                    .parse::<AmazonS3ConfigKey>()
                    .is_ok()
                && !value.chars().all(is_plain)
            {
                return refuse(
                    format!("{name} has a space, a line end or another stray character"),
                    "set it to the value alone",
                );
            }
        }
        // As with the tools of AWS, a key in the variables comes before a profile.
        if let Some(name) = [
            "AWS_PROFILE",
            "AWS_DEFAULT_PROFILE",
            "AWS_SHARED_CREDENTIALS_FILE",
        ]
        .into_iter()
        .find(|name| read.get(name).is_some())
            && read.get("AWS_ACCESS_KEY_ID").is_none()
        {
            return refuse(
                format!("{name} is set, but pspd reads no profiles"),
                "run `eval \"$(aws configure export-credentials --format env)\"` first, or unset it to use this machine's role",
            );
        }
        Ok(read)
    }

    fn get(&self, name: &str) -> Option<&str> {
        self.0
            .iter()
            .find(|(own, _)| own == name)
            .map(|(_, value)| value.as_str())
    }

    /// The trusted authorities, and whether the endpoint asks for HTTP without TLS.
    pub(super) fn client_options(&self) -> Result<ClientOptions, Problem> {
        let is_plain = |(key, url): &(_, String)| {
            *key == AmazonS3ConfigKey::Endpoint && url.to_ascii_lowercase().starts_with("http:")
        };
        let options = ClientOptions::new()
            .with_timeout_disabled()
            .with_allow_http(settings(self.0.clone()).iter().any(is_plain));
        let public: Result<Vec<_>, _> = client::public_authorities()
            .map(Certificate::from_der)
            .collect();
        let mut trusted =
            public.or_problem(Exit::Config, || "cannot use the public authorities")?;
        if let Some(file) = self.get("AWS_CA_BUNDLE") {
            let pem = std::fs::read(file)
                .or_problem(Exit::Config, || "cannot read the file in AWS_CA_BUNDLE")?;
            let own = Certificate::from_pem_bundle(&pem)
                .ok()
                .filter(|own| !own.is_empty());
            trusted.extend(own.ok_or_else(|| {
                Problem::new(
                    Exit::Config,
                    "the file in AWS_CA_BUNDLE has no certificate in PEM",
                )
            })?);
        }
        Ok(trusted
            .into_iter()
            .fold(options, ClientOptions::with_root_certificate))
    }
}

fn is_endpoint(text: &str) -> bool {
    text.contains("://")
        && text.parse::<http::Uri>().is_ok()
        && Url::parse(text)
            .is_ok_and(|url| matches!(url.scheme(), "http" | "https") && url.username().is_empty())
}

/// The variables for the endpoint, in lower case. The first one that is not empty counts. `AWS_ENDPOINT` belongs to the
/// client library. The tools of AWS use the others in the same order:
/// <https://docs.aws.amazon.com/sdkref/latest/guide/feature-ss-endpoints.html>.
const ENDPOINTS: [&str; 3] = ["aws_endpoint", "aws_endpoint_url_s3", "aws_endpoint_url"];

/// Selects the settings of S3 from environment variables. Only names that begin with `AWS_` count, in upper or lower
/// case, because names such as `TOKEN` belong to other programs. Names that the client library does not know are
/// ignored.
pub(super) fn settings(
    variables: impl IntoIterator<Item = (String, String)>,
) -> Vec<(AmazonS3ConfigKey, String)> {
    let (mut settings, mut endpoints) = (Vec::new(), Vec::new());
    for (name, value) in variables {
        let name = name.to_ascii_lowercase();
        if let Some(rank) = ENDPOINTS.iter().position(|it| *it == name) {
            endpoints.push((rank, value));
        } else if name.starts_with("aws_")
            && let Ok(key) = name.parse::<AmazonS3ConfigKey>()
        {
            settings.push((key, value));
        }
    }
    endpoints.retain(|(_, value)| !value.is_empty());
    let endpoint = endpoints.into_iter().min();
    settings.extend(endpoint.map(|(_, value)| (AmazonS3ConfigKey::Endpoint, value)));
    settings
}

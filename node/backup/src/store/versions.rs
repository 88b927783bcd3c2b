//! Removes the older versions that a bucket keeps of replaced objects. The client library has no calls for them.

use std::error::Error;
use std::time::Duration;

use bytes::Bytes;
use http::{Method, StatusCode};
use object_store::RetryConfig;
use object_store::aws::AmazonS3;
use object_store::client::{HttpClient, HttpErrorKind, HttpRequestBody};
use object_store::path::Path;
use object_store::signer::{SignedUrlOptions, Signer as _};
use serde::Deserialize;
use tokio::time::{Instant, sleep};

/// How long a request's signature is valid.
const VALIDITY: Duration = Duration::from_mins(5);
/// Most pages of a list, each of up to 1,000 versions.
const MAX_PAGES: usize = 10_000;

pub(super) type Failed = Box<dyn Error + Send + Sync>;

/// A bucket, and a client for the requests that it signs.
pub(super) struct Versions {
    pub(super) store: AmazonS3,
    pub(super) client: HttpClient,
    pub(super) retry: RetryConfig,
}

/// The answer to <https://docs.aws.amazon.com/AmazonS3/latest/API/API_ListObjectVersions.html>.
#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct Page {
    is_truncated: bool,
    next_key_marker: String,
    next_version_id_marker: String,
    version: Vec<Listed>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Listed {
    pub(super) key: String,
    version_id: String,
    is_latest: bool,
}

impl Versions {
    /// Removes these versions.
    pub(super) async fn remove(&self, older: Vec<Listed>) -> Result<(), Failed> {
        for old in older {
            self.send(
                Method::DELETE,
                &Path::parse(old.key)?,
                &[("versionId", &old.version_id)],
            )
            .await?;
        }
        Ok(())
    }

    /// All but the present version of each object with this prefix.
    pub(super) async fn older(&self, prefix: &str) -> Result<Vec<Listed>, Failed> {
        let (mut older, mut page) = (Vec::new(), Page::default());
        for _ in 0..MAX_PAGES {
            let mut query = vec![("versions", ""), ("prefix", prefix)];
            if page.is_truncated {
                query.extend([
                    ("key-marker", page.next_key_marker.as_str()),
                    ("version-id-marker", &page.next_version_id_marker),
                ]);
            }
            page = quick_xml::de::from_reader(
                &self.send(Method::GET, &Path::default(), &query).await?[..],
            )?;
            older.extend(
                page.version
                    .drain(..)
                    .filter(|listed| !listed.is_latest && listed.key.starts_with(prefix)),
            );
            if !page.is_truncated {
                return Ok(older);
            }
        }
        Err("the list of versions does not end".into())
    }

    /// Retries as the client library does. No error has the URL, which is signed.
    async fn send(
        &self,
        method: Method,
        path: &Path,
        query: &[(&str, &str)],
    ) -> Result<Bytes, Failed> {
        let options = SignedUrlOptions::default().with_query(query.iter().copied());
        let url = self
            .store
            .signed_url_opts(method.clone(), path, VALIDITY, &options)
            .await?;
        let (began, mut retries) = (Instant::now(), 0);
        let answer = loop {
            let request = http::Request::builder()
                .method(&method)
                .uri(url.as_str())
                .body(HttpRequestBody::empty())?;
            let answer = self.client.execute(request).await;
            let is_transient = match &answer {
                Ok(answer) => {
                    answer.status().is_server_error()
                        || matches!(answer.status().as_u16(), 408 | 429)
                }
                Err(error) => error.kind() != HttpErrorKind::Unknown,
            };
            if !is_transient
                || retries == self.retry.max_retries
                || began.elapsed() > self.retry.retry_timeout
            {
                break answer
                    .map_err(|error| format!("the store did not answer ({:?})", error.kind()))?;
            }
            retries += 1;
            sleep(self.retry.backoff.init_backoff).await;
        };
        // An earlier try may have removed the version.
        if method == Method::DELETE && answer.status() == StatusCode::NOT_FOUND && retries > 0 {
            return Ok(Bytes::new());
        }
        if !answer.status().is_success() {
            return Err(format!("the store answered a {method} with {}", answer.status()).into());
        }
        Ok(answer.into_body().bytes().await?)
    }
}

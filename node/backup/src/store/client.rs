//! The client of an object store: its retries and timeouts.
//!
//! The timeout of each request depends on its size. So a slow line causes no error, and a store that does not answer is
//! noticed. [`TransferLimits`] has the numbers.

use std::io;
use std::time::Duration;

use async_trait::async_trait;
use http::StatusCode;
use http::header::CONTENT_LENGTH;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey};
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
    ReqwestConnector,
};
use object_store::path::Path;
use object_store::{BackoffConfig, ClientConfigKey, ClientOptions, ObjectStoreScheme, RetryConfig};
use tokio::time::timeout;
use url::Url;

use super::variables::{Variables, settings};
use super::versions::Versions;

/// Sizes, timeouts and retries of requests to an object store.
#[derive(Clone, Debug)]
pub(super) struct TransferLimits {
    /// Most bytes of an object in one request, except in a conditional write.
    pub(super) part: usize,
    /// Longest wait for an answer, without the time that the content takes.
    pub(super) answer: Duration,
    /// The slowest accepted transfer of a request's content, in bytes per second.
    pub(super) bytes_per_second: u64,
    /// How the client library repeats failed requests.
    pub(super) retry: RetryConfig,
}

/// S3 accepts at most 10,000 parts of an object, and none below 5 MiB.
const PART: usize = 8 << 20;
const ANSWER: Duration = Duration::from_secs(30);
/// A third of 1 Mbit/s. Two parts share the line, and not always evenly.
const BYTES_PER_SECOND: u64 = 40 << 10;
/// No request is repeated after this time. Its signature and its credentials are valid for at least 5 minutes.
const RETRY: Duration = Duration::from_mins(4);
/// A store may refuse connections, or answer that it is unavailable, for `RETRIES` times `PAUSE`, which is half a
/// minute.
const RETRIES: usize = 16;
const PAUSE: Duration = Duration::from_secs(2);

// There must be time to send a part again that has timed out.
const _: () = assert!(ANSWER.as_secs() + PART as u64 / BYTES_PER_SECOND < RETRY.as_secs());

impl Default for TransferLimits {
    fn default() -> Self {
        Self {
            part: PART,
            answer: ANSWER,
            bytes_per_second: BYTES_PER_SECOND,
            retry: RetryConfig {
                // The client chooses each pause between these two at random.
                backoff: BackoffConfig {
                    init_backoff: PAUSE,
                    max_backoff: PAUSE,
                    ..BackoffConfig::default()
                },
                max_retries: RETRIES,
                retry_timeout: RETRY,
            },
        }
    }
}

impl TransferLimits {
    /// The timeout for a request or an answer with so many bytes of content.
    fn time_for(&self, bytes: u64) -> Duration {
        let content = bytes.saturating_mul(1000) / self.bytes_per_second;
        self.answer + Duration::from_millis(content)
    }
}

/// Opens the bucket in a URL, and returns the path within it.
pub(super) fn open(
    url: &Url,
    variables: Variables,
    options: ClientOptions,
    limits: &TransferLimits,
) -> object_store::Result<(Versions, Path)> {
    let (connector, settings) = (TimedConnector(limits.clone()), settings(variables.0));
    let options = settings
        .iter()
        .fold(options, |options, (key, value)| match key {
            AmazonS3ConfigKey::Client(key) => options.with_config(*key, value),
            _ => options,
        });
    let client = connector.connect(&options)?;
    let builder = AmazonS3Builder::new()
        .with_url(url.as_str())
        .with_client_options(options)
        // Objects are removed one by one, and some stores have no bulk delete.
        .with_disable_bulk_delete(true)
        .with_retry(limits.retry.clone())
        .with_http_connector(connector);
    let store = settings
        .into_iter()
        .fold(builder, |builder, (key, value)| {
            builder.with_config(key, value)
        })
        .build()?;
    Ok((
        Versions {
            store,
            client,
            retry: limits.retry.clone(),
        },
        ObjectStoreScheme::parse(url)?.1,
    ))
}

/// Creates clients with a timeout for each request that depends on its size.
#[derive(Debug)]
struct TimedConnector(TransferLimits);

impl HttpConnector for TimedConnector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let client = ReqwestConnector::default().connect(options)?;
        // `AWS_TIMEOUT` sets one timeout for all requests, which the client library applies itself.
        let timeout = options.get_config_value(&ClientConfigKey::Timeout);
        if timeout.is_some() {
            return Ok(client);
        }
        let limits = self.0.clone();
        Ok(HttpClient::new(TimedClient { client, limits }))
    }
}

#[derive(Debug)]
struct TimedClient {
    client: HttpClient,
    limits: TransferLimits,
}

#[async_trait]
impl HttpService for TimedClient {
    /// Also reads the content of the answer, which is at most one part. So a read that breaks off is repeated like any
    /// other request.
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let time = self.limits.time_for(request.body().content_length() as u64);
        let answer = within(time, self.client.execute(request)).await?;
        let (head, content) = answer.into_parts();
        if head.status == StatusCode::NOT_IMPLEMENTED {
            // The client library would treat this as an outage and repeat the request.
            let error = io::Error::other(head.status.to_string());
            return Err(HttpError::new(HttpErrorKind::Unknown, error));
        }
        let length = head.headers.get(CONTENT_LENGTH);
        let length = length.and_then(|length| length.to_str().ok()?.parse().ok());
        let time = self.limits.time_for(length.unwrap_or(0));
        let content = within(time, content.bytes()).await?;
        Ok(HttpResponse::from_parts(head, content.into()))
    }
}

async fn within<T>(
    limit: Duration,
    transfer: impl Future<Output = Result<T, HttpError>>,
) -> Result<T, HttpError> {
    let done = timeout(limit, transfer).await;
    done.unwrap_or_else(|_elapsed| {
        let text = format!("the object store took longer than {limit:?}");
        let late = io::Error::new(io::ErrorKind::TimedOut, text);
        Err(HttpError::new(HttpErrorKind::Timeout, late))
    })
}

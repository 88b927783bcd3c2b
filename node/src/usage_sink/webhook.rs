//! Posts batches of events to the usage sink, and says what its answers mean.

use std::time::Duration;

use environment::clock::SystemClock;
use environment::config::Config;
use environment::exit::{Exit, OrProblem as _, Problem, chain};
use environment::secrets::{read_bearer_token, read_token};
use gateway::WebhookSigner;
use http::StatusCode;
use model::time::Clock as _;
use reqwest::{Client, Response};
use secrecy::{ExposeSecret as _, SecretString};

use crate::event_client;

/// Why the sink did not accept a batch.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum SendError {
    /// The sink is down, refuses this node, or is overloaded. The value is its `Retry-After`.
    Sink(Option<Duration>),
    /// The sink refuses this batch, with this status.
    Batch(StatusCode),
}

/// What proves to the sink that a request comes from this cluster.
pub(crate) struct Credentials {
    token: Option<SecretString>,
    signer: Option<WebhookSigner>,
}

impl Credentials {
    /// Reads the configured token and secrets.
    ///
    /// # Errors
    /// If a file cannot be read, or its content is not valid.
    pub(crate) fn read(config: &Config) -> Result<Self, Problem> {
        let token = config
            .secrets
            .usage_sink_token
            .as_deref()
            .map(read_bearer_token);
        let token = token
            .transpose()
            .or_problem(Exit::Config, || "cannot read a secret")?;
        let mut signer = None;
        if let Some(path) = &config.secrets.usage_sink_secret {
            let what = || format!("cannot read the usage sink's secret in {}", path.display());
            let text = read_token(path).or_problem(Exit::Config, what)?;
            signer = Some(WebhookSigner::new(&text).or_problem(Exit::Config, what)?);
        }
        Ok(Self { token, signer })
    }
}

/// The HTTP client of the usage sink.
pub(super) struct Webhook {
    client: Client,
    url: String,
    credentials: Credentials,
}

impl Webhook {
    pub(super) fn new(url: String, credentials: Credentials) -> Result<Self, Problem> {
        let client = event_client::build(client::builder())?;
        Ok(Self {
            client,
            url,
            credentials,
        })
    }

    /// Sends events of a tenant.
    pub(super) async fn send(
        &self,
        tenant: &str,
        events: Vec<api::records::Event>,
    ) -> Result<(), SendError> {
        let batch = api::to_json(&events).to_string();
        let mut request = self.client.post(&self.url);
        if let Some(token) = &self.credentials.token {
            request = request.bearer_auth(token.expose_secret());
        }
        let signer = self.credentials.signer.as_ref();
        let signature = signer.map(|signer| signer.headers(&batch, SystemClock.now()));
        let content_type = "application/cloudevents-batch+json";
        match event_client::send(request, content_type, signature, batch).await {
            Ok(answer) if answer.status().is_success() => Ok(()),
            Ok(answer) => {
                tracing::warn!(status = %answer.status(), tenant, "the usage sink refused a batch");
                Err(send_error(&answer))
            }
            Err(error) => {
                tracing::warn!(error = chain(&error), "the usage sink did not answer");
                Err(SendError::Sink(None))
            }
        }
    }
}

/// The meaning of an answer other than 2xx. Only 400, 413 and 422 are about the batch; all others are about the sink.
fn send_error(answer: &Response) -> SendError {
    let busy = [StatusCode::REQUEST_TIMEOUT, StatusCode::TOO_MANY_REQUESTS];
    match answer.status() {
        StatusCode::BAD_REQUEST
        | StatusCode::PAYLOAD_TOO_LARGE
        | StatusCode::UNPROCESSABLE_ENTITY => SendError::Batch(answer.status()),
        status if status.is_server_error() || busy.contains(&status) => {
            SendError::Sink(event_client::retry_after(answer))
        }
        _ => SendError::Sink(None),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn answers_of_the_sink_are_classified() {
        let answer = |status: u16, after: Option<&str>| {
            let mut answer = http::Response::builder().status(status);
            if let Some(after) = after {
                answer = answer.header("retry-after", after);
            }
            send_error(&Response::from(answer.body("").unwrap()))
        };
        assert_eq!(answer(500, None), SendError::Sink(None));
        let seven = Some(Duration::from_secs(7));
        assert_eq!(answer(503, Some("7")), SendError::Sink(seven));
        assert_eq!(answer(408, Some("7")), SendError::Sink(seven));
        assert_eq!(answer(429, Some("7")), SendError::Sink(seven));
        assert_eq!(answer(429, Some("soon")), SendError::Sink(None));
        for status in [400, 413, 422] {
            let refused = SendError::Batch(StatusCode::from_u16(status).unwrap());
            assert_eq!(answer(status, Some("7")), refused);
        }
        for status in [301, 307, 401, 403, 404, 405, 410, 415] {
            assert_eq!(answer(status, Some("7")), SendError::Sink(None), "{status}");
        }
    }
}

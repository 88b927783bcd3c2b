//! Posts one signed event to a tenant's endpoint. Of the answer, only the status and `Retry-After` are read.

use std::error::Error;

use environment::clock::SystemClock;
use environment::exit::Problem;
use gateway::WebhookSigner;
use gateway::webhooks::Message;
use model::shard::webhooks::{AttemptResult, Hold};
use model::time::Clock as _;
use reqwest::{Client, StatusCode};
use url::Url;

use super::guard::{AddressGuard, Refusal};
use crate::event_client;

/// An HTTP client that connects only to addresses which its guard permits.
pub(super) struct GuardedClient {
    client: Client,
    guard: AddressGuard,
}

impl GuardedClient {
    pub(super) fn new(guard: AddressGuard) -> Result<Self, Problem> {
        // A proxy would resolve the name by itself. Idle connections would grow with the number of endpoints.
        let builder = client::builder()
            .no_proxy()
            .pool_idle_timeout(std::time::Duration::from_secs(1));
        let client = event_client::build(builder.dns_resolver(guard.clone()))?;
        Ok(Self { client, guard })
    }

    pub(super) async fn post(
        &self,
        url: &str,
        signer: &WebhookSigner,
        message: Message,
    ) -> (AttemptResult, Option<Hold>) {
        let Ok(url) = Url::parse(url) else {
            return (AttemptResult::NotResolved, None);
        };
        if let Err(refusal) = self.guard.check_literal(&url) {
            return (result_of(&refusal), None);
        }
        let signature = signer.headers_with_id(message.id, &message.body, SystemClock.now());
        match event_client::send(
            self.client.post(url),
            "application/json",
            Some(signature),
            message.body,
        )
        .await
        {
            Ok(answer) => {
                let hold = match answer.status() {
                    StatusCode::GONE => Some(Hold::Gone),
                    status if status.is_success() => None,
                    _ => event_client::retry_after(&answer).map(Hold::RetryAfter),
                };
                (AttemptResult::Status(answer.status().as_u16()), hold)
            }
            Err(error) if error.is_timeout() => (AttemptResult::Timeout, None),
            Err(error) => (result_of(&error), None),
        }
    }
}

/// The first known cause of an error.
fn result_of(error: &(dyn Error + 'static)) -> AttemptResult {
    match error.downcast_ref() {
        Some(Refusal::NotPublic) => AttemptResult::AddressRefused,
        Some(Refusal::NotResolved) => AttemptResult::NotResolved,
        None if error.is::<rustls::Error>() => AttemptResult::Tls,
        // The `source` of an I/O error skips the error that it wraps.
        None => match error.downcast_ref().and_then(std::io::Error::get_ref) {
            Some(wrapped) => result_of(wrapped),
            None => error
                .source()
                .map_or(AttemptResult::NoConnection, result_of),
        },
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use gateway::webhooks::AddressCheck as _;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    use super::*;

    fn client_allowing(range: &str) -> GuardedClient {
        GuardedClient::new(AddressGuard::new(
            toml::from_str(&format!("allow = ['{range}']")).unwrap(),
        ))
        .unwrap()
    }

    async fn post(client: &GuardedClient, url: &str) -> AttemptResult {
        let signer = WebhookSigner::new(&"A".repeat(32)).unwrap();
        let (id, body) = ("1".to_owned(), "{}".to_owned());
        client.post(url, &signer, Message { id, body }).await.0
    }

    #[tokio::test]
    async fn no_spelling_of_a_receiver_outside_the_allowed_range_is_registered_or_called() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = client_allowing("127.0.0.2");
        for host in [
            "127.0.0.1",
            "localhost",
            "LOCALHOST",
            "127.1",
            "2130706433",
            "0x7f.0.0.1",
            "[::ffff:127.0.0.1]",
        ] {
            let url = format!("http://{host}:{}/", listener.local_addr().unwrap().port());
            assert_eq!(
                client.guard.check(&url).await,
                Err(Refusal::NotPublic.to_string())
            );
            assert_eq!(
                post(&client, &url).await,
                AttemptResult::AddressRefused,
                "{host}"
            );
        }
        assert!(listener.accept().now_or_never().is_none());
    }

    #[tokio::test]
    async fn an_allowed_receiver_is_called_and_its_redirect_is_not_followed() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = client_allowing("127.0.0.0/8");
        for (origin, expected) in [
            ("http://127.0.0.1", AttemptResult::Status(307)),
            ("http://localhost", AttemptResult::Status(307)),
            ("https://localhost", AttemptResult::Tls),
        ] {
            let url = format!("{origin}:{}/", listener.local_addr().unwrap().port());
            let answer = async {
                let (mut stream, _) = listener.accept().await.unwrap();
                stream.read_u8().await.unwrap();
                let redirect =
                    b"HTTP/1.1 307 Moved\r\nlocation: /next\r\nconnection: close\r\n\r\n";
                stream.write_all(redirect).await.unwrap();
                stream
            };
            assert_eq!(tokio::join!(post(&client, &url), answer).0, expected);
        }
    }
}

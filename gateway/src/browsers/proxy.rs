//! Checks the proxy that a client gives for a login.
//!
//! Guarantee: no error repeats a part of the input, which may contain the password.

use api::browsers::ProxyInput;
use document::sharing::Proxy;
use serde_json::Value;
use url::Url;

use crate::error::{ApiError, Code};
use crate::query::{PlusSign, decode};

/// Longest host, user name or password, in bytes. SOCKS5 takes no longer ones.
const MAX_PART: usize = 255;
const SOCKS_PORT: u16 = 1080;

fn invalid(why: &str) -> ApiError {
    ApiError::new(Code::InvalidRequest, format!("The proxy is invalid: {why}"))
}

/// The proxy in a request: an object, or the text of its `server`.
pub(crate) fn parse(given: Value) -> Result<Proxy, ApiError> {
    let input = if let Value::String(server) = given {
        ProxyInput {
            server,
            username: None,
            password: None,
        }
    } else {
        serde_json::from_value(given).map_err(|_quotes_values| {
            invalid("give `server`, and optionally `username` and `password`, each as a string")
        })?
    };
    let url = parse_url(input.server.trim())?;
    let proxy = Proxy {
        server: server_of(&url)?,
        username: credential(input.username, url.username())?,
        password: credential(input.password, url.password().unwrap_or_default())?,
    };
    if proxy.username.is_empty() && !proxy.password.is_empty() {
        return Err(invalid("a password needs a `username`"));
    }
    Ok(proxy)
}

/// An address without a scheme is that of an HTTP proxy, as in Playwright.
fn parse_url(server: &str) -> Result<Url, ApiError> {
    let url = if server.contains("://") {
        Url::parse(server)
    } else {
        Url::parse(&format!("http://{server}"))
    };
    let is_bare = |url: &Url| {
        matches!(url.path(), "" | "/") && url.query().is_none() && url.fragment().is_none()
    };
    url.ok().filter(is_bare).ok_or_else(|| {
        invalid("write `server` as http://HOST:PORT, and give `username` and `password` beside it")
    })
}

fn server_of(url: &Url) -> Result<String, ApiError> {
    let scheme = match url.scheme() {
        "socks5" | "socks5h" => "socks5",
        web @ ("http" | "https") => web,
        _ => return Err(invalid("its scheme must be http, https or socks5")),
    };
    let host = url.host_str().filter(|host| host.len() <= MAX_PART);
    let host = host.ok_or_else(|| invalid("it needs a host of at most 255 bytes"))?;
    let port = url.port_or_known_default().unwrap_or(SOCKS_PORT);
    Ok(format!("{scheme}://{}:{port}", host.to_ascii_lowercase()))
}

/// A user name or password: its field, or else its part of the address.
fn credential(field: Option<String>, in_url: &str) -> Result<String, ApiError> {
    let text = match field {
        Some(text) => text,
        None => decode(in_url, PlusSign::IsPlus)
            .map_err(|_escape| invalid("percent-encode the credentials in its address"))?
            .into_owned(),
    };
    if text.len() > MAX_PART || text.chars().any(char::is_control) {
        return Err(invalid(
            "`username` and `password` have at most 255 bytes, and no control characters",
        ));
    }
    Ok(text)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn each_usual_spelling_gives_the_same_proxy() {
        let expected = Proxy {
            server: "http://proxy.example:8080".into(),
            username: "ada".into(),
            password: "p@ss+1".into(),
        };
        for given in [
            json!("http://ada:p%40ss+1@proxy.example:8080/"),
            json!(" ada:p@ss+1@PROXY.example:8080 "),
            json!({"server": "proxy.example:8080", "username": "ada", "password": "p@ss+1"}),
        ] {
            assert_eq!(parse(given).ok(), Some(expected.clone()));
        }
        for (given, server) in [
            ("socks5h://[::1]", "socks5://[::1]:1080"),
            ("HTTPS://proxy.example", "https://proxy.example:443"),
        ] {
            assert_eq!(parse(json!(given)).ok().unwrap().server, server);
        }
    }

    #[test]
    fn no_error_repeats_the_password() {
        for given in [
            json!("proxy.example:8080:ada:734734"),
            json!("ftp://ada:734734@proxy.example"),
            json!("http://ada:73/734734@proxy.example"),
            json!({"server": "proxy.example:8080", "username": "ada", "password": 734_734}),
            json!({"server": "proxy.example:8080", "password": "734734"}),
            json!({"server": "proxy.example:8080", "username": "ada", "password": "734734\r\n"}),
        ] {
            let error = parse(given).unwrap_err();
            assert!(error.text().starts_with("The proxy is invalid"));
            assert!(!error.text().contains("734734"));
        }
    }
}

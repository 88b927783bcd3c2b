//! Prepares a cluster that has just started for a person: its tenants, the demo, and links that sign in to the console.

use api::sign_in::{SignInLink, SignInLinkInput};
use client::{Call, Http, json_of, typed};
use environment::exit::Problem;
use http::Method;
use secrecy::{ExposeSecret as _, SecretString};

use super::layout::Layout;
use super::{cluster, demo, tenants};

/// How far the preparation is.
pub(super) enum Welcome {
    Due { demo: bool },
    Preparing,
    Ready(ConsoleLinks),
}

/// The addresses of the two consoles.
#[derive(Default)]
pub(super) struct ConsoleLinks {
    pub(super) tenant: String,
    pub(super) operator: String,
    /// The key of the tenant whose console the link opens.
    pub(super) api_key: SecretString,
}

/// Reads the keys from the folder, and returns the work.
pub(super) fn prepare(
    layout: &Layout,
    admin_urls: Vec<String>,
    with_demo: bool,
) -> Result<impl Future<Output = Result<ConsoleLinks, Problem>> + use<>, Problem> {
    let operator_key = cluster::operator_key(layout)?;
    let owner_key = if with_demo {
        tenants::key(layout, demo::TENANT)?.0.into()
    } else {
        cluster::api_key(layout)?
    };
    let urls = layout
        .positions()
        .map(|node| format!("http://{}", layout.http(node)));
    let owner = Http::new(urls.collect(), Some(owner_key.clone()))?;
    let operator = Http::new(admin_urls, Some(operator_key.clone()))?;
    let keys = tenants::PLANS.map(|plan| tenants::key(layout, plan).map(|(_, hash)| (plan, hash)));
    let keys = keys.into_iter().collect::<Result<Vec<_>, _>>()?;
    Ok(async move {
        tenants::make(&operator, keys).await?;
        if with_demo {
            demo::fill(&owner).await?;
        }
        Ok(ConsoleLinks {
            tenant: link(&owner, "/api/v2/sign-in/links", &owner_key).await,
            operator: link(&operator, "/admin/v1/sign-in/links", &operator_key).await,
            api_key: owner_key,
        })
    })
}

/// A link to the first node that makes one. Otherwise the console's plain address, which asks for a key.
async fn link(http: &Http, route: &str, key: &SecretString) -> String {
    let call = Call::new(Method::POST, route).json(&SignInLinkInput {
        key: key.expose_secret().to_owned(),
    });
    for server in http.servers() {
        let answer = http.call_server(server, &call).await;
        if let Ok(SignInLink { link, .. }) = answer.and_then(|body| typed(&json_of(&body)?)) {
            return format!("{server}/console/sign-in#link={link}");
        }
    }
    format!(
        "{}/console",
        http.servers().first().map_or("", String::as_str)
    )
}

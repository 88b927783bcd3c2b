//! `pspd session report`: tells the server whether a site's login works.

use api::sharing::{ReportInput, ReportedStatus, Sites};
use http::Method;

use super::address::Address;
use crate::commands::args::history::{LoginStatus, ReportOptions};
use crate::commands::output::{self, Output};
use client::{Http, send, typed};
use environment::console;
use environment::exit::Problem;
use environment::printable::printable;

pub(super) async fn report(
    cluster: &Http,
    options: ReportOptions,
    output: Option<Output>,
) -> Result<(), Problem> {
    let path = Address::id_or_name(&options.name)?.path() + "/health";
    let input = ReportInput {
        site: options.site,
        status: match options.status {
            LoginStatus::Ok => ReportedStatus::Ok,
            LoginStatus::NeedsLogin => ReportedStatus::NeedsLogin,
            LoginStatus::Unknown => ReportedStatus::Unknown,
        },
        version: options.for_version,
        url: None,
        cause: None,
        agent: None,
        inferred: false,
    };
    let answer = send(cluster, Method::POST, &path, &input).await?;
    let reported: Sites = typed(&answer)?;
    let name = reported.site.unwrap_or(input.site);
    let is_stored = reported.sites.get(&name).is_some_and(|site| site.stored);
    if reported.ignored {
        console::note("warning: the login has changed since that version, so its health stays");
    } else if !is_stored && !reported.encrypted && input.status != ReportedStatus::Unknown {
        console::note(&printable(&format!(
            "warning: nothing is saved for {name}; `pspd session status` lists the sites"
        )));
    }
    output::if_asked(&answer, output)
}

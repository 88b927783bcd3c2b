//! The arguments of `pspd session history`, `rollback` and `report`.

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, ValueEnum};

#[derive(Debug, Args)]
pub(crate) struct HistoryOptions {
    /// Name of the session, or its id.
    pub(crate) name: String,
    /// List the cookies, storage keys and databases that this version has changed, without their values.
    #[arg(long, value_name = "VERSION", value_parser = version)]
    pub(crate) changes: Option<String>,
    /// With `--changes`: the version to compare with. Default: the nearest older one that is stored.
    #[arg(long, value_name = "VERSION", value_parser = version, requires = "changes")]
    pub(crate) since: Option<String>,
}

#[derive(Debug, Args)]
pub(crate) struct RollbackOptions {
    /// Name of the session, or its id.
    pub(crate) name: String,
    /// `last-good`, a version such as `1.7`, or a time such as `2h ago` or `2026-11-30 14:00+01:00`. A date and
    /// `yesterday` mean the end of that day in UTC.
    #[arg(long, value_name = "WHEN")]
    pub(crate) to: String,
    /// Restore only this site and its group, given as any of its hosts or URLs. Repeat it, or use commas.
    #[arg(long = "site", value_name = "SITE", value_delimiter = ',', value_parser = NonEmptyStringValueParser::new())]
    pub(crate) sites: Vec<String>,
    /// Also go back across a refresh. The site may end the login when it gets a spent token.
    #[arg(long)]
    pub(crate) force: bool,
    /// Change the session only if it still has this version, as in `1.7`.
    #[arg(long, value_name = "VERSION")]
    pub(crate) if_match: Option<String>,
}

#[derive(Debug, Args)]
pub(crate) struct ReportOptions {
    /// Name of the session, or its id.
    pub(crate) name: String,
    /// The site, given as any of its hosts or URLs.
    pub(crate) site: String,
    /// Whether the login works.
    #[arg(value_enum, ignore_case = true)]
    pub(crate) status: LoginStatus,
    /// The version that you have tried, as in `1.7`. Default: the present one.
    #[arg(long, value_name = "VERSION", value_parser = version)]
    pub(crate) for_version: Option<String>,
}

/// What a report says of a login.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum LoginStatus {
    /// It works. The version becomes the site's last good one.
    Ok,
    /// It is logged out.
    #[value(alias = "needs_login")]
    NeedsLogin,
    /// Withdraws the site's reports.
    Unknown,
}

/// A valid version needs no escapes in a path.
fn version(text: &str) -> Result<String, &'static str> {
    let parsed = text.parse::<model::id::Version>();
    parsed
        .map(|version| version.to_string())
        .or(Err("write a version as in 1.7"))
}

//! The arguments of `pspd session`.

use std::path::PathBuf;

use clap::{Args, Subcommand, ValueEnum};

use super::history::{HistoryOptions, ReportOptions, RollbackOptions};
use super::target::Target;
use crate::commands::output::Output;
use environment::console;
use environment::exit::Problem;

/// The form of a file that is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum FormatIn {
    /// The protocol's own form, version 2.
    Psp,
    /// Playwright's `storageState`.
    Playwright,
    /// Puppeteer's list of cookies.
    Puppeteer,
    /// Selenium's list of cookies.
    Selenium,
    /// The answer of `Storage.getCookies` in the DevTools protocol.
    Cdp,
    /// `cookies.txt` of curl, wget and yt-dlp.
    Netscape,
    /// The value of the `Cookie` header that was sent to `--url`.
    CookieHeader,
}

/// The form in which a session is printed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum FormatOut {
    /// The protocol's own form, version 2.
    Psp,
    /// Playwright's `storageState`.
    Playwright,
    /// A list of cookies for Puppeteer.
    Puppeteer,
    /// A list of cookies for Selenium.
    Selenium,
    /// The argument of `Storage.setCookies` in the DevTools protocol.
    Cdp,
    /// `cookies.txt` for curl, wget and yt-dlp.
    Netscape,
    /// The value of the `Cookie` header for `--url`.
    CookieHeader,
}

/// The options of `put` and `save`.
#[derive(Debug, Default, Args)]
pub(crate) struct WriteOptions {
    /// The form of the file. Without this option, the server detects it, and takes `psp` if it is no other one.
    #[arg(long, value_enum, ignore_case = true)]
    pub(crate) format: Option<FormatIn>,
    /// The URL that a `Cookie` header was sent to. Cookies without a domain in a list get its host, too.
    #[arg(long, required_if_eq("format", "cookie-header"))]
    pub(crate) url: Option<String>,
    /// Change the session only if it still has this version, as in `1.7`.
    #[arg(long, value_name = "VERSION")]
    pub(crate) if_match: Option<String>,
    /// Set the document's `name`: any text for people. Several sessions may have the same.
    #[arg(id = "display_name", long = "name", value_name = "TEXT")]
    pub(crate) name: Option<String>,
    /// Add a tag to the session. May be repeated.
    #[arg(long = "tag", value_name = "TAG")]
    pub(crate) tags: Vec<String>,
}

/// The options of `get` and `load` that only one form has.
#[derive(Debug, Args)]
pub(crate) struct ReadOptions {
    /// With `--format cookie-header` or `selenium`: the URL that the cookies are for.
    #[arg(long, required_if_eq("format", "cookie-header"))]
    pub(crate) url: Option<String>,
    /// With `--format playwright`: your version of Playwright, as in `1.66`. It chooses the encoding of IndexedDB.
    #[arg(long, value_name = "VERSION")]
    pub(crate) playwright_version: Option<String>,
    /// With `--format playwright`: add sessionStorage and the browser's identity, which the client packages restore.
    #[arg(long)]
    pub(crate) whole: bool,
}

/// The health of a site's login.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
#[value(rename_all = "snake_case")]
pub(crate) enum Health {
    /// An agent reported that it works, or it ends in more than a day.
    Ok,
    /// It ends within a day.
    #[value(alias = "ends-soon")]
    EndsSoon,
    /// An agent found it logged out, a refresh was interrupted, or it has ended.
    #[value(alias = "needs-login")]
    NeedsLogin,
    /// It has no report and no known end.
    Unknown,
}

/// The options of `ls`.
#[derive(Debug, Args)]
pub(crate) struct ListOptions {
    /// List only sessions with this tag.
    #[arg(long)]
    pub(crate) tag: Option<String>,
    /// List only sessions whose document has this `name`, or with `@NAME` the session that was saved under it.
    #[arg(long)]
    pub(crate) name: Option<String>,
    /// List only sessions with this site, given as any of its hosts or URLs.
    #[arg(long, value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub(crate) site: Option<String>,
    /// List only sessions in which a site has this health; with `--site`, that site.
    #[arg(long, value_enum, ignore_case = true)]
    pub(crate) health: Option<Health>,
    /// Upper bound of sessions in the list.
    #[arg(long, default_value_t = 100)]
    pub(crate) limit: u32,
    /// With `-o json`, if there are more sessions than `--limit`: list the newest, as the table does. Without it, the
    /// JSON is the server's first page, with its `nextCursor`.
    #[arg(long)]
    pub(crate) newest: bool,
    /// The output format.
    #[arg(short, long, value_enum, default_value_t = Output::Table)]
    pub(crate) output: Output,
}

/// The arguments of `import`.
#[derive(Debug, Args)]
pub(crate) struct ImportOptions {
    /// Folder with a file for each login, in any form. `shop.json` becomes `shop`.
    pub(crate) folder: PathBuf,
    /// Replace the login of a name that is taken. Without it, such a file fails.
    #[arg(long)]
    pub(crate) replace: bool,
    /// Add a tag to each session. May be repeated.
    #[arg(long = "tag", value_name = "TAG")]
    pub(crate) tags: Vec<String>,
}

/// The arguments of `export`.
#[derive(Debug, Args)]
#[expect(clippy::struct_excessive_bools, reason = "independent flags")]
pub(crate) struct ExportOptions {
    /// Folder for the files. It is made with mode 0700, and they with 0600.
    pub(crate) folder: PathBuf,
    /// The form to write, except `cookie-header`. Only `psp` has tags and expiry.
    #[arg(long, value_enum, ignore_case = true, default_value_t = FormatOut::Psp)]
    pub(crate) format: FormatOut,
    /// Export only sessions with this tag.
    #[arg(long, value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub(crate) tag: Option<String>,
    /// Export only sessions with this site.
    #[arg(long, value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub(crate) site: Option<String>,
    /// Replace files that no export has written, or that were changed since.
    #[arg(long)]
    pub(crate) replace: bool,
    /// Accept the cost without a question.
    #[arg(long)]
    pub(crate) yes: bool,
    /// Only say what the export would read and cost.
    #[arg(long)]
    pub(crate) dry_run: bool,
}

#[derive(Debug, Args)]
pub(crate) struct SessionArgs {
    #[command(subcommand)]
    pub(crate) command: SessionCommand,
    #[command(flatten)]
    pub(crate) target: Target,
}

#[derive(Debug, Subcommand)]
pub(crate) enum SessionCommand {
    /// Save a login under a name: create the session, or write the one that has this name. Prints the session's id.
    Save {
        /// Name of the session: 1 to 128 of letters, digits, `.`, `_` and `-`; after the first also `@` and `+`. Case counts.
        name: String,
        /// File with the login, as any tool wrote it. `-` reads standard input.
        file: PathBuf,
        /// Only create: fail if a session has this name.
        #[arg(long, conflicts_with = "if_match")]
        if_absent: bool,
        /// Also replace a login with a file that has no cookies and no storage.
        #[arg(long, conflicts_with = "if_absent")]
        replace: bool,
        #[command(flatten)]
        write: WriteOptions,
    },
    /// Print the login that was saved under a name, or write it to a file.
    Load {
        /// Name of the session.
        name: String,
        /// File to write, with mode 0600. Default: standard output.
        file: Option<PathBuf>,
        /// Also replace a JSON file that is not a login.
        #[arg(long, requires = "file")]
        replace: bool,
        /// The form to write.
        #[arg(long, value_enum, ignore_case = true, default_value_t = FormatOut::Playwright)]
        format: FormatOut,
        #[command(flatten)]
        read: ReadOptions,
    },
    /// Save each file of a folder under its name. Run it again to go on after an interruption.
    Import(ImportOptions),
    /// Write each login to a file of a folder. Says first what that costs. Run it again to go on after an interruption.
    Export(ExportOptions),
    /// Store a file as a new session without a name, or change an existing one. Prints the session's id.
    #[command(
        alias = "create",
        mut_arg("format", |format| format.default_value("psp")),
        mut_arg("if_match", |if_match| if_match.requires("id"))
    )]
    Put {
        /// File with the login, as any tool wrote it. `-` reads standard input.
        file: PathBuf,
        /// Write this session instead of creating a new one: its id or `@NAME`.
        #[arg(long)]
        id: Option<String>,
        /// Makes the command safe to repeat for 24 hours: the same key creates one session. Without `--id`, the key then
        /// chooses the session's region, instead of the node that is asked.
        #[arg(long, value_name = "KEY")]
        idempotency_key: Option<String>,
        #[command(flatten)]
        write: WriteOptions,
    },
    /// Print a session's document. `-o table` lists its cookies, without their values.
    #[command(alias = "show")]
    Get {
        /// Id of the session, or `@NAME`.
        id: String,
        /// The form to print.
        #[arg(long, value_enum, ignore_case = true, default_value_t = FormatOut::Psp)]
        format: FormatOut,
        #[command(flatten)]
        read: ReadOptions,
    },
    /// List sessions, the last written first. Of more than 1,000, only those that were read are compared.
    #[command(alias = "list")]
    Ls(ListOptions),
    /// Show whether each site of a session is logged in and why, and the session's lock.
    Status {
        /// Name of the session, or its id.
        name: String,
    },
    /// List a session's versions with their writers and changed sites, or the changes of one version.
    History(HistoryOptions),
    /// Restore an earlier login as a new version, and print that version.
    Rollback(RollbackOptions),
    /// Report that a site's login works (`ok`), which marks the version as good, or is lost (`needs-login`).
    Report(ReportOptions),
    /// Show the last 32 API keys that have read or written a session.
    Activity {
        /// Name of the session, or its id.
        name: String,
    },
    /// Print a line for each change of a session, until it is deleted.
    Watch {
        /// Id of the session, or `@NAME`.
        id: String,
        /// Begin after this version, as in `1.7`, or `1.7@ID` for a name. Default: the present one.
        #[arg(long, value_name = "VERSION")]
        from: Option<String>,
        /// End after so many changes.
        #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
        count: Option<u64>,
    },
    /// Give a name to a session that has none.
    Name {
        /// The session's id.
        id: String,
        /// The name: 1 to 128 of letters, digits, `.`, `_` and `-`; after the first also `@` and `+`. Case counts.
        name: String,
    },
    /// Break a session's lock, so that its holder can no longer save. Needs an owner's key.
    Unlock {
        /// Name of the session, or its id.
        name: String,
    },
    /// Delete sessions. They can be restored for 7 days.
    #[command(alias = "delete")]
    Rm {
        /// Id or `@NAME` of each session.
        #[arg(required = true)]
        ids: Vec<String>,
    },
    /// List the conflicts that the loss of a region has left: all sessions that have some, or the conflicting versions
    /// of one session.
    Conflicts {
        /// Id of the session, or `@NAME`.
        id: Option<String>,
    },
    /// Resolve a conflict: keep the session as it is, or replace it by the conflicting version.
    Choose {
        /// Id of the session, or `@NAME`.
        id: String,
        /// Version of the conflict, as `conflicts` lists it.
        conflict: String,
        /// What to keep.
        #[arg(long, value_enum)]
        keep: Keep,
        /// Resolve only if the session still has this version, as in `1.7`.
        #[arg(long)]
        if_match: Option<String>,
    },
    /// Restore sessions that were deleted in the last 7 days.
    #[command(alias = "restore")]
    Undelete {
        /// Id or `@NAME` of each session.
        #[arg(required = true)]
        ids: Vec<String>,
    },
    /// Destroy a session for good, whether it is deleted or not, and print the receipt.
    Erase {
        /// Id of the session, or `@NAME`.
        id: String,
        /// Destroy nothing. Only print the receipt of an earlier erasure.
        #[arg(long, conflicts_with = "wait")]
        receipt: bool,
        /// Wait until no node has anything of the session left.
        #[arg(long)]
        wait: bool,
        /// Do not ask for confirmation. Only a person at a terminal is asked.
        #[arg(long)]
        yes: bool,
    },
}

impl SessionCommand {
    /// The arguments that are an id or `@NAME`.
    pub(crate) fn ids(&self) -> &[String] {
        match self {
            Self::Get { id, .. }
            | Self::Watch { id, .. }
            | Self::Name { id, .. }
            | Self::Choose { id, .. }
            | Self::Erase { id, .. } => std::slice::from_ref(id),
            Self::Put { id, .. } | Self::Conflicts { id } => id.as_slice(),
            Self::Rm { ids } | Self::Undelete { ids } => ids,
            Self::Save { .. }
            | Self::Load { .. }
            | Self::Status { .. }
            | Self::Activity { .. }
            | Self::Unlock { .. }
            | Self::Import(_)
            | Self::Export(_)
            | Self::History(_)
            | Self::Rollback(_)
            | Self::Report(_)
            | Self::Ls(_) => &[],
        }
    }

    /// Asks a person at a terminal before a session is destroyed.
    pub(crate) fn confirm(&self) -> Result<(), Problem> {
        match self {
            Self::Erase {
                id,
                receipt: false,
                yes: false,
                ..
            } => console::confirm("this session", id),
            _ => Ok(()),
        }
    }
}

/// Which version stays when a conflict is resolved.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum Keep {
    /// The session as it is.
    Current,
    /// The conflicting version.
    Conflict,
}

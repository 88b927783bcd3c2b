//! The rules by which many agents share one login: generations, merges, refreshes and health.
//!
//! | file | content |
//! |---|---|
//! | `types` | what callers ask, and what they learn |
//! | `table`, `entry`, `history` | the site table and its bounds, one site, the earlier states of a site |
//! | `codec`, `varint` | the stored bytes of the table |
//! | `save`, `difference`, `merge` | a write of the document; the comparison and the decision for one site or group |
//! | `change`, `settings` | reports and the steps of a refresh; patterns, groups and cookie names |
//! | `hosts` | the check of each host, and when the login last worked and failed there |
//! | `gains`, `renewal` | whether a save has a new login; which failing hosts it is for |
//! | `browsing` | the proxy, the allowed hosts and the last calls of the login's hosted browsers |
//! | `answers` | the stored answers to refresh requests |
//! | `marks` | the last good state of each site, and its last refresh |
//! | `restoration`, `rollback` | the document of a rollback; its rules and its report |
//! | `health`, `alerts`, `lapses` | the status of each site; its episodes of bad health; their record |
//!
//! The leader applies these rules and seals the result. They do not check locks. `docs/design/sharing.md` has the reasons.

mod alerts;
mod answers;
mod browsing;
mod change;
mod codec;
mod difference;
mod entry;
mod gains;
mod health;
mod history;
mod hosts;
mod lapses;
mod marks;
mod merge;
mod renewal;
mod restoration;
mod rollback;
mod save;
mod settings;
mod table;
#[cfg(test)]
mod tests;
mod types;
mod unusable;
mod varint;

pub use alerts::{CheckedAlerts, FiredAlert};
pub use answers::Answers;
pub use browsing::{
    AllowedHosts, Browsing, BrowsingChange, CallLog, CallOutcome, MAX_ALLOWED_HOSTS,
    MAX_SEEN_HOSTS, PageCall, Proxy, SeenHost, SeenHosts,
};
pub use hosts::{Check, Evidence, Host, Sighting};
pub use lapses::{Lapse, MAX_LAPSES};
pub use restoration::Restoration;
pub use rollback::{RestoredSite, RollbackReport};
pub use table::{MAX_ABSENT_SITES, MAX_SITES, SiteTable};
pub use types::{
    AddedSettings, Answer, Circumstances, Health, HealthReason, InvalidHealth, RefreshState,
    SaveBySite, SaveError, SiteChange, SiteSave, SiteStatus, StoredAnswer,
};
pub use unusable::Unusable;

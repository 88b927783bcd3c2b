//! The rules by which many agents share one login: generations, merges, refreshes and health.
//!
//! | file | content |
//! |---|---|
//! | `types` | what callers ask, and what they learn |
//! | `table`, `entry`, `history` | the site table and its bounds, one site, the earlier states of a site |
//! | `codec`, `varint` | the stored bytes of the table |
//! | `save`, `merge` | a write of the document; the decision for one site or group |
//! | `change`, `settings` | reports and the steps of a refresh; patterns and groups |
//! | `answers` | the stored answers to refresh requests |
//! | `health` | the status of each site |
//!
//! The leader applies these rules and seals the result. They do not check locks. `docs/design/sharing.md` has the reasons.

mod answers;
mod change;
mod codec;
mod entry;
mod health;
mod history;
mod merge;
mod save;
mod settings;
mod table;
#[cfg(test)]
mod tests;
mod types;
mod varint;

pub use answers::Answers;
pub use table::{MAX_ABSENT_SITES, MAX_SITES, SiteTable};
pub use types::{
    Answer, Circumstances, Health, HealthReason, InvalidHealth, RefreshState, SaveBySite,
    SaveError, SiteChange, SiteSave, SiteStatus, StoredAnswer,
};

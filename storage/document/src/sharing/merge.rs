//! Decides whether a save changes one site, or one group as a whole, and notes the result in the entries. It sees only
//! hashes and generations.

use std::collections::BTreeSet;

use primitives::id::Version;
use primitives::sharing::SharingRefusal;

use super::difference::{Difference, Member};
use super::entry::{Details, Entry, Report, SOON};
use super::gains::Gains;
use super::renewal::Renewal;
use super::restoration::Restoration;
use super::table::SiteTable;
use super::types::{Circumstances, SaveBySite};
use crate::site::SiteDigest;

/// Most spent logins that a site remembers.
const MAX_SPENT: usize = 16;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    /// The stored members stay.
    Stay,
    /// They stay, because the save has spent credentials.
    Spent,
    /// The save continues the stored login.
    Continue,
    /// The save replaces the login.
    Replace,
}

/// What the decisions of one save add up to.
#[derive(Default)]
pub(super) struct Outcome {
    /// The sites that stay as they are stored.
    pub(super) stay: Vec<String>,
    /// Those of them that the save has changed.
    pub(super) kept: Vec<String>,
    /// Those of them whose credentials in the save are spent.
    pub(super) spent: Vec<String>,
    /// The sites whose content has changed.
    pub(super) changed: Vec<String>,
    pub(super) drops_answers: bool,
    pub(super) changes_table: bool,
}

/// One save.
pub(super) struct Merge<'a> {
    pub(super) by_site: Option<&'a SaveBySite>,
    /// Set for a rollback.
    pub(super) restoration: Option<&'a Restoration>,
    pub(super) is_clean: bool,
    /// For a save by site: whether the session's unsaved answers leave no room.
    pub(super) is_full: bool,
    pub(super) at: Circumstances,
    /// The version that the save makes.
    pub(super) version: Version,
    pub(super) forgotten_generation: u64,
    pub(super) forgotten_refresh: Version,
    /// The sites of the stored document, if one of them is in a refresh.
    pub(super) stored: Vec<SiteDigest>,
    /// See [`SiteTable::altered_good_sites`].
    pub(super) altered: BTreeSet<String>,
    pub(super) renewal: Renewal,
    /// Set if the save could improve a site's health.
    pub(super) gains: Option<Gains>,
    pub(super) outcome: Outcome,
}

impl Merge<'_> {
    /// A plain save.
    pub(super) fn new(table: &SiteTable, at: Circumstances) -> Self {
        Self {
            by_site: None,
            restoration: None,
            is_clean: false,
            is_full: false,
            at,
            version: at.next_version(),
            forgotten_generation: table.forgotten_generation,
            forgotten_refresh: table.forgotten_refresh,
            stored: Vec::new(),
            altered: BTreeSet::new(),
            renewal: Renewal::default(),
            gains: None,
            outcome: Outcome::default(),
        }
    }

    /// Decides for a site or a whole group, and changes the entries.
    pub(super) fn settle(
        &mut self,
        members: &mut [Member<'_>],
        offered: &[SiteDigest],
    ) -> Result<(), SharingRefusal> {
        let mut difference = Difference::of(members);
        if members.iter().any(|member| member.entry.details.is_some()) {
            difference.stored.refresh_tokens = refresh_tokens(members, &self.stored);
            difference.offered.refresh_tokens = refresh_tokens(members, offered);
            difference.still_failing = self.renewal.still_failing(members, &difference);
        }
        if let Some(gains) = &self.gains {
            let stays =
                difference.stored.credentials.is_some() && difference.offered.content.is_some();
            difference.gains_nothing = stays && !self.is_new_login() && !gains.include_any(members);
        }
        let verdict = match self.restoration {
            Some(restoration) => self.decide_rollback(restoration, members, &difference),
            None => self.decide(members, &difference)?,
        };
        if matches!(verdict, Verdict::Continue | Verdict::Replace) {
            self.move_marks(members, &difference, verdict);
        }
        for member in members {
            if matches!(verdict, Verdict::Stay | Verdict::Spent) {
                self.leave(member, verdict);
            } else {
                self.take(member, &difference, verdict);
            }
        }
        Ok(())
    }

    fn base(&self) -> Option<Version> {
        self.by_site?.base
    }

    fn keeps_on_conflict(&self) -> bool {
        self.by_site.is_some_and(|save| save.keeps_on_conflict)
    }

    /// Whether the client says that it has logged in to the named sites. A restored state can look just the same.
    pub(super) fn is_new_login(&self) -> bool {
        self.by_site.is_some_and(|save| {
            save.is_new_login && save.sites.is_some() && !save.keeps_on_conflict
        })
    }

    /// Whether the client says that the site itself has replaced the stored credentials.
    pub(super) fn is_rotation(&self) -> bool {
        self.by_site.is_some_and(|save| save.is_rotation) && !self.is_new_login()
    }

    /// The save's generation of a site: the one that it names, or that of its base.
    fn generation(&self, entry: &Entry) -> Option<u64> {
        let named = self.by_site?.generation_of(&entry.site);
        named.or_else(|| Some(entry.state_at(self.base()?)?.saved_generation))
    }

    pub(super) fn any_generation(
        &self,
        members: &[Member<'_>],
        test: fn(u64, &Entry) -> bool,
    ) -> bool {
        self.by_site.is_some()
            && members.iter().any(|Member { entry, .. }| {
                self.generation(entry)
                    .is_some_and(|generation| test(generation, entry))
            })
    }

    pub(super) fn is_interrupted(&self, members: &[Member<'_>]) -> bool {
        members
            .iter()
            .any(|member| member.entry.is_interrupted(&self.at))
    }

    /// Whether the base is known to have had this content.
    fn base_has(&self, entry: &Entry, content: Option<u64>) -> bool {
        let Some(base) = self.base() else {
            return false;
        };
        match entry.state_at(base) {
            Some(state) => state.content == content,
            // A client that names generation 0 has not loaded the site.
            None => content.is_none() && self.generation(entry) == Some(0),
        }
    }

    fn decide(
        &self,
        members: &[Member<'_>],
        difference: &Difference,
    ) -> Result<Verdict, SharingRefusal> {
        if self.is_clean {
            return Ok(Verdict::Continue);
        }
        if self.any_generation(members, |generation, entry| {
            generation < entry.saved_generation || generation > entry.generation
        }) {
            return Ok(Verdict::Stay);
        }
        let verdict = match self.base() {
            Some(base) => self.decide_with_base(members, difference, base)?,
            None => self.decide_without_base(members, difference),
        };
        if verdict != Verdict::Stay && self.is_spent(members, difference) {
            return Ok(Verdict::Spent);
        }
        // The stored token may be spent. Only the holder that is refreshing can know that the site has left it valid.
        if verdict == Verdict::Replace
            && difference.keeps_refresh_token()
            && members.iter().any(|member| member.entry.is_rotating())
            && (self.at.lock.is_none() || (self.is_interrupted(members) && !self.is_new_login()))
        {
            return Ok(Verdict::Continue);
        }
        // A replacement would drop answers that the client has not seen, and with them the only valid token.
        let is_outdated = verdict == Verdict::Replace
            && self.any_generation(members, |generation, entry| generation < entry.generation)
            && !self.is_interrupted(members);
        Ok(if is_outdated { Verdict::Stay } else { verdict })
    }

    fn decide_without_base(&self, members: &[Member<'_>], difference: &Difference) -> Verdict {
        // A site that stores nothing cannot show its new login by a change.
        let is_stuck = || {
            (difference.stored.content.is_none() && self.is_interrupted(members))
                || self.repeats_login(members)
        };
        // The stored credentials are spent while an answer is unsaved, and only that answer has valid ones.
        let may_be_new = || {
            difference.changes_content
                && if self.is_interrupted(members) {
                    self.is_new_login()
                } else {
                    members.iter().all(|member| member.entry.unsaved() == 0)
                }
        };
        if difference.changes_login() || (self.at.lock.is_some() && (may_be_new() || is_stuck())) {
            Verdict::Replace
        } else {
            Verdict::Continue
        }
    }

    /// Whether the holder's unchanged save is a new login, as with a site that always sets the same cookie. It must say
    /// so, and no refresh may have been seen to change the credentials.
    fn repeats_login(&self, members: &[Member<'_>]) -> bool {
        let is_stuck = |member: &Member<'_>| {
            member.entry.is_interrupted(&self.at) || member.entry.is_full(|| self.is_full)
        };
        self.is_new_login()
            && members.iter().any(is_stuck)
            && members
                .iter()
                .all(|member| member.entry.details().spent.is_empty())
    }

    fn decide_with_base(
        &self,
        members: &[Member<'_>],
        difference: &Difference,
        base: Version,
    ) -> Result<Verdict, SharingRefusal> {
        let is_ahead = self.any_generation(members, |generation, entry| {
            generation > entry.saved_generation
        });
        if !is_ahead && !self.wins(members, difference, base)? {
            return Ok(Verdict::Stay);
        }
        let adds = members
            .iter()
            .any(|member| !member.entry.is_stored() && member.offered.content.is_some());
        // A save that is ahead has its credentials from an answer. An interrupted refresh may have spent just those.
        // A save that yields in a conflict is the end of ordinary work, and no new login either.
        let is_new = !is_ahead
            && if self.is_interrupted(members) {
                !self.keeps_on_conflict()
            } else {
                adds
            };
        Ok(
            if difference.changes_login() && (difference.removes || is_new) {
                Verdict::Replace
            } else {
                Verdict::Continue
            },
        )
    }

    /// The three-way comparison, for a save of the document's own generation.
    fn wins(
        &self,
        members: &[Member<'_>],
        difference: &Difference,
        base: Version,
    ) -> Result<bool, SharingRefusal> {
        if !difference.changes_content {
            // Hashes leave out expiry times. An idle client must not undo another one's extension.
            let shortens = |member: &Member<'_>| member.offered.ends < member.entry.login.ends;
            return Ok(base == self.at.version || !members.iter().any(shortens));
        }
        let is_named = |member: &Member<'_>| {
            self.by_site
                .is_some_and(|save| save.generation_of(&member.entry.site).is_some())
        };
        let is_forgotten = |member: &Member<'_>| member.entry.state_at(base).is_none();
        if members.iter().any(is_forgotten) && !members.iter().any(is_named) {
            return Err(SharingRefusal::BaseTooOld);
        }
        if members
            .iter()
            .all(|Member { entry, .. }| self.base_has(entry, entry.login.content))
        {
            return Ok(true);
        }
        if members
            .iter()
            .all(|member| self.base_has(member.entry, member.offered.content))
        {
            return Ok(false);
        }
        Ok(self.at.lock.is_some() && !self.keeps_on_conflict())
    }

    pub(super) fn is_spent(&self, members: &[Member<'_>], difference: &Difference) -> bool {
        let Some(identity) = difference.offered.identity() else {
            return false;
        };
        // Mere content may return to an earlier value, and a base has already shown that the client is up to date.
        members
            .iter()
            .flat_map(|member| &member.entry.details().spent)
            .any(|spent| *spent == identity || Some(*spent) == difference.offered.refresh_tokens)
            && difference.changes_login()
            && (difference.offered.credentials.is_some() || self.base().is_none())
    }

    fn leave(&mut self, Member { entry, offered }: &Member<'_>, verdict: Verdict) {
        self.outcome.stay.push(entry.site.clone());
        if offered.content == entry.login.content {
            return;
        }
        if verdict == Verdict::Spent {
            self.outcome.spent.push(entry.site.clone());
        }
        if verdict == Verdict::Spent || !self.base_has(entry, offered.content) {
            self.outcome.kept.push(entry.site.clone());
        }
    }

    fn take(&mut self, member: &mut Member<'_>, difference: &Difference, verdict: Verdict) {
        let (entry, mut login) = (&mut *member.entry, member.offered);
        let before = entry.state();
        if let Some(details) = &mut entry.details
            && before.content.is_some() != login.content.is_some()
        {
            let is_lost =
                login.content.is_none() && details.has_worked() && self.restoration.is_none();
            details.removed = is_lost.then_some(self.at.now);
        }
        // The removal of expired credentials must not end the alarm, and neither must a later save of other sites.
        let is_unchanged = verdict == Verdict::Continue && !difference.changes_content;
        if (self.is_clean || is_unchanged) && login.content.is_some() && login.credentials.is_none()
        {
            login.ends = entry.login.ends;
        }
        if difference.gains_nothing && login.content.is_some() {
            login.ends = entry.end_after_loss(&login, self.at.now);
        }
        if !self.is_clean && (verdict == Verdict::Replace || difference.changes_login()) {
            let lacks_answer = entry.unsaved() > 0;
            if let Some(details) = &mut entry.details {
                note_spent(details, difference, lacks_answer);
                self.end_login(details, difference, verdict);
            }
            entry.credentials_since = self.version;
            self.outcome.changes_table = true;
        }
        if verdict == Verdict::Replace {
            if entry.generation == 0 {
                entry.generation = self.forgotten_generation;
            }
            entry.generation = entry.generation.saturating_add(1);
            entry.saved_generation = entry.generation;
        } else if let Some(generation) = self.generation(entry) {
            entry.saved_generation = generation;
        }
        if login.content != before.content || entry.saved_generation != before.saved_generation {
            // The first version has no earlier state but that of a free name.
            if self.at.version != Version::ZERO {
                entry.history.push(before);
            }
            entry.since = self.version;
            self.outcome.changes_table = true;
        }
        if login.content != before.content {
            self.outcome.changed.push(entry.site.clone());
        }
        if login.ends != entry.login.ends {
            entry.is_short_lived = login
                .ends
                .is_some_and(|ends| ends <= self.at.now.plus(SOON));
        }
        self.outcome.changes_table |= entry.login != login;
        entry.login = login;
    }

    /// Drops the details that were about the credentials before the save. The logout of a site that has worked counts
    /// as a report of `needs_login`.
    fn end_login(&mut self, details: &mut Details, difference: &Difference, verdict: Verdict) {
        let Difference {
            stored, offered, ..
        } = difference;
        let lacks_credentials = offered.credentials.is_none() && offered.content.is_some();
        let logs_out = stored.credentials.is_some() && lacks_credentials;
        let is_logged_out = lacks_credentials
            && !self.is_new_login()
            && (details.is_logged_out
                || (logs_out && details.has_worked() && self.restoration.is_none()));
        let replaces = verdict == Verdict::Replace;
        details.report.take_if(|report| report.is_ok && replaces);
        let stays_out =
            (logs_out || is_logged_out) && details.report.is_some_and(|report| !report.is_ok);
        // A site also rotates the cookies of a guest.
        if !stays_out && !difference.gains_nothing && !self.is_rotation() {
            for host in &mut details.hosts {
                host.renew(difference.still_failing.get(&host.name).copied());
            }
            if !details.has_broken_host() {
                details.report.take_if(|report| !report.is_ok);
            }
        }
        details.is_logged_out = is_logged_out;
        if is_logged_out && details.report.is_none_or(|report| report.is_ok) {
            details.report = Some(Report {
                is_ok: false,
                time: self.at.now,
            });
        }
        if replaces {
            self.outcome.drops_answers |= details.answered > 0;
            details.answered = 0;
            details.note = None;
        }
    }
}

/// Remembers the stored login as spent if a refresh has led to other credentials. The removal of the site forgets all
/// spent logins, so a user can always store one again.
fn note_spent(details: &mut Details, difference: &Difference, lacks_answer: bool) {
    let stored = difference.stored;
    if difference.offered.content.is_none() {
        details.spent.clear();
    } else if let Some(identity) = stored.identity()
        && difference.changes_login()
        && (lacks_answer || (details.note.is_some() && stored.credentials.is_some()))
    {
        if details.spent.len() >= MAX_SPENT {
            details.spent.remove(0);
        }
        let rotated = stored
            .refresh_tokens
            .filter(|_hash| !difference.keeps_refresh_token());
        details.spent.push(rotated.unwrap_or(identity));
    }
}

/// The hash of the members' refresh tokens in a document, whose digests are sorted.
fn refresh_tokens(members: &[Member<'_>], digests: &[SiteDigest]) -> Option<u64> {
    let of_member = |member: &Member<'_>| {
        let found = digests.binary_search_by(|digest| digest.site.cmp(&member.entry.site));
        digests.get(found.ok()?)?.refresh_tokens
    };
    members
        .iter()
        .filter_map(of_member)
        .reduce(u64::wrapping_add)
}

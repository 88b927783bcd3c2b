//! The changes that make no version: reports, settings, and the steps of a refresh. The token of a generation is
//! granted once, unless its holder says that it was not spent, or a later holder ends the interruption.

use primitives::id::Version;
use primitives::sharing::{MAX_ANSWER_BYTES, SharingRefusal};

use super::answers::Answers;
use super::entry::{Good, Report};
use super::hosts::{Evidence, Sighting};
use super::save::list;
use super::table::SiteTable;
use super::types::{Answer, Circumstances, SiteChange, StoredAnswer};

impl SiteTable {
    /// Changes a site, which need not be stored. Returns `false` for a report that is ignored: one of an outdated
    /// version, or an inference about a login that is known to be broken.
    ///
    /// For the steps of a refresh, the caller has checked that the client holds `at.lock`, and passes the session's
    /// `answers`. Only [`SiteChange::StoreAnswer`] changes them.
    ///
    /// # Errors
    /// A refusal changes nothing.
    pub fn change(
        &mut self,
        site: &str,
        change: &SiteChange,
        answers: &mut Answers,
        at: Circumstances,
    ) -> Result<bool, SharingRefusal> {
        let is_allowed = if self.is_encrypted() {
            matches!(change, SiteChange::Report { .. })
        } else {
            self.get(site).is_some()
        };
        if !is_allowed {
            self.coverage.require_all()?;
        }
        let (mut table, mut new_answers) = (self.clone(), None);
        table.is_shared = true;
        table.note_lost_answers(&at);
        match change {
            SiteChange::Configure {
                added,
                refresh,
                group,
            } => {
                table.configure_cookies(site, added);
                if let Some((host, check)) = &added.check {
                    table.host(site, host).check = Some(check.clone());
                }
                table.configure(site, refresh.as_deref(), group.as_deref())?;
            }
            SiteChange::Report {
                is_ok,
                evidence,
                version,
            } => {
                let evidence = evidence.as_deref();
                let is_outranked = evidence
                    .zip(self.get(site))
                    .is_some_and(|(evidence, entry)| {
                        evidence.is_inferred && entry.details().is_known_broken(&evidence.host)
                    });
                if self.is_outdated(site, version.unwrap_or(at.version), &at)? || is_outranked {
                    return Ok(false);
                }
                match evidence {
                    Some(doubt) if doubt.is_doubt => table.note_doubt(site, doubt, &at),
                    _ => table.note_report(site, *is_ok, evidence, &at)?,
                }
            }
            SiteChange::BeginRefresh { generation } => {
                table.begin_refresh(site, *generation, &at)?;
                // Once the token is spent, it is too late to find that the answer has no room.
                answers.check_room(&table, site, MAX_ANSWER_BYTES)?;
            }
            SiteChange::StoreAnswer(answer) => {
                table.store_answer(site, answer, new_answers.insert(answers.clone()), &at)?;
            }
            SiteChange::CancelRefresh => {
                table.remove_note(site, &at)?;
            }
            SiteChange::EndInterruption => table.end_interruption(site, &at)?,
        }
        table.check_settings(self)?;
        table.resolve_alerts(&at);
        table.trim();
        *self = table;
        if let Some(new_answers) = new_answers {
            *answers = new_answers;
        }
        Ok(true)
    }

    /// An inferred doubt ends `ok`. Any other one withdraws the site's reports.
    fn note_doubt(&mut self, site: &str, doubt: &Evidence, at: &Circumstances) {
        if doubt.is_inferred {
            let (time, evidence) = (at.now, doubt.clone());
            self.note_sighting(site, false, Sighting { time, evidence });
        } else {
            let details = self.entry(site).details_mut();
            details.report = None;
            details.is_logged_out = false;
            details.end_failures("");
        }
    }

    fn note_report(
        &mut self,
        site: &str,
        is_ok: bool,
        evidence: Option<&Evidence>,
        at: &Circumstances,
    ) -> Result<(), SharingRefusal> {
        let known = self.get(site);
        if is_ok && known.is_none() && !self.is_encrypted() {
            let sites: Vec<&str> = self.sites().collect();
            let advice = if sites.is_empty() {
                "save its login first".to_owned()
            } else {
                format!("save its login first, or report one of {}", list(&sites))
            };
            return Err(SharingRefusal::Invalid(format!(
                "the session has nothing of `{site}`: {advice}"
            )));
        }
        let is_good = known.and_then(|entry| self.good_of(entry)) == Some(Good::Current);
        if let Some(evidence) = evidence {
            let (time, evidence) = (at.now, evidence.clone());
            self.note_sighting(site, is_ok, Sighting { time, evidence });
        }
        let entry = self.entry(site);
        let has_ended = entry.login.ends.is_some_and(|ends| ends <= at.now);
        let details = entry.details_mut();
        if is_ok {
            details.renews |= has_ended;
            details.is_logged_out = false;
            details.end_failures(evidence.map_or("", |evidence| &evidence.host));
        }
        details.report = Some(Report {
            is_ok: is_ok && !details.has_broken_host(),
            time: at.now,
        });
        // An inference marks no new good state, so the verdict on an older one stays.
        let is_checked = evidence.is_none_or(|evidence| !evidence.is_inferred);
        if (is_ok && is_checked) || is_good {
            details.good_failed = (!is_ok).then_some(at.now);
        }
        Ok(())
    }

    /// Whether the site's credentials have changed after this version.
    fn is_outdated(
        &self,
        site: &str,
        version: Version,
        at: &Circumstances,
    ) -> Result<bool, SharingRefusal> {
        if version > at.version {
            return Err(SharingRefusal::Invalid(format!(
                "the session has version {}, and never had {version}: report the version that was loaded",
                at.version
            )));
        }
        if self.is_encrypted() {
            return Ok(version < self.horizon);
        }
        Ok(self
            .get(site)
            .is_some_and(|entry| version < entry.credentials_since))
    }

    fn begin_refresh(
        &mut self,
        site: &str,
        generation: u64,
        at: &Circumstances,
    ) -> Result<(), SharingRefusal> {
        let lock = at.lock.ok_or(SharingRefusal::LockLost)?;
        let is_interrupted = self
            .get(site)
            .is_some_and(|entry| self.any_in_group(entry, |entry| entry.is_interrupted(at)));
        let entry = self.entry(site);
        // Without the answers, a client that has the document's generation cannot catch up.
        let is_stranded = entry.has_lost_answers(at) && generation >= entry.saved_generation;
        if generation != entry.generation && !is_stranded {
            return Err(SharingRefusal::OutdatedGeneration {
                current: entry.generation,
            });
        }
        if is_interrupted {
            return Err(SharingRefusal::RefreshInterrupted);
        }
        match entry.details_mut().note.replace(lock) {
            Some(_) => Err(SharingRefusal::RefreshInProgress),
            None => Ok(()),
        }
    }

    /// Makes the stored document current again for a site and its group. Its token may still be spent, so a rollback to
    /// it keeps its guard.
    fn end_interruption(&mut self, site: &str, at: &Circumstances) -> Result<(), SharingRefusal> {
        let lock = at.lock.ok_or(SharingRefusal::LockLost)?;
        let group = self.get(site).and_then(|entry| entry.details().group);
        for entry in &mut self.entries {
            let is_member =
                entry.site == site || (group.is_some() && entry.details().group == group);
            if !is_member || !entry.is_interrupted(at) {
                continue;
            }
            if entry.has_lost_answers(at) {
                // Lowering `generation` instead would give two different tokens the same number.
                entry.saved_generation = entry.generation;
            }
            let details = entry.details_mut();
            details.note.take_if(|note| *note != lock);
            details.spent_until = Some(at.version);
        }
        Ok(())
    }

    /// Returns whether the site had a note. Only the holder that made it knows what became of the token.
    fn remove_note(&mut self, site: &str, at: &Circumstances) -> Result<bool, SharingRefusal> {
        let lock = at.lock.ok_or(SharingRefusal::LockLost)?;
        match self.entry(site).details_mut().note.take() {
            Some(note) if note != lock => Err(SharingRefusal::RefreshInterrupted),
            note => Ok(note.is_some()),
        }
    }

    fn store_answer(
        &mut self,
        site: &str,
        answer: &Answer,
        answers: &mut Answers,
        at: &Circumstances,
    ) -> Result<(), SharingRefusal> {
        check_answer(answer)?;
        answers.retain_current(self);
        if !self.remove_note(site, at)? {
            if answers
                .of(site)
                .last()
                .is_some_and(|last| last.answer == *answer)
            {
                return Ok(());
            }
            return Err(SharingRefusal::Invalid(format!(
                "no refresh of `{site}` has begun: send `POST /refresh` before the request to the site"
            )));
        }
        answers.check_room(self, site, answer.size())?;
        let entry = self.entry(site);
        entry.generation = entry.generation.saturating_add(1);
        entry.details_mut().renews = true;
        let stored = StoredAnswer {
            generation: entry.generation,
            answer: answer.clone(),
        };
        answers.push(self, site, stored);
        Ok(())
    }
}

fn check_answer(answer: &Answer) -> Result<(), SharingRefusal> {
    let (status, size) = (answer.status, answer.size());
    if !(200..300).contains(&status) {
        return Err(SharingRefusal::Invalid(format!(
            "the answer has status {status}, and only 2xx is stored: log in again, or cancel the refresh if the token \
             was not spent"
        )));
    }
    if size > MAX_ANSWER_BYTES {
        return Err(SharingRefusal::Invalid(format!(
            "the answer has {size} bytes, and {MAX_ANSWER_BYTES} are allowed: save the new state with this lock and \
             without `base`, or the site needs a new login"
        )));
    }
    Ok(())
}

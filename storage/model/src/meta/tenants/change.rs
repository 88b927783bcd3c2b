//! Applies a change to one tenant's record, or refuses it with a reason. The terms of past months stay as they are.
//!
//! Changes that depend on the cluster's regions are in `mod.rs`.

use std::collections::BTreeSet;

use super::{OWN_PLAN, TenantChange};
use crate::calendar::Month;
use crate::format::Format;
use crate::id::TenantId;
use crate::tenant::account::{PersonId, Restriction, Task};
use crate::tenant::{
    self, MAX_ALERTS, MAX_MEMBERS, Member, Per, Plans, ReplicationSource, Retention, Role, Tenant,
    Term,
};
use crate::time::UnixMillis;

impl Tenant {
    /// Makes a change, and then checks and records what follows from it.
    pub(super) fn change(
        &mut self,
        change: &TenantChange,
        format: Format,
        plans: &Plans,
        now: UnixMillis,
    ) -> Result<(), &'static str> {
        let plans_before = self.chosen_plans();
        let developers_before = self.current().map(|term| term.developers);
        self.set(change, format, plans, now)?;
        let is_self_service = self.account.founder.is_some() || self.account.customer.is_some();
        if format >= Format::CEILINGS
            && is_self_service
            && self.erased.is_none()
            && self.chosen_plans() != plans_before
        {
            self.account.add_task(Task::MailPlan, now);
        }
        if self.current().map(|term| term.developers) > developers_before {
            self.check_new_seat(plans, now)?;
        }
        let is_member_change = matches!(
            change,
            TenantChange::SetMember(..) | TenantChange::RemoveMember(_)
        );
        // A mistyped address must not be left as the only one that can stop the charges.
        let can_manage = |member: &Member| {
            member.role == Role::Owner
                && (tenant::is_sealed(&member.name) || self.may_mail(&member.name))
        };
        if is_member_change
            && self.account.founder.is_some()
            && !self.members.iter().any(can_manage)
        {
            return Err("the account needs another owner who has signed in");
        }
        Ok(())
    }

    fn set(
        &mut self,
        change: &TenantChange,
        format: Format,
        plans: &Plans,
        now: UnixMillis,
    ) -> Result<(), &'static str> {
        match change {
            TenantChange::Title(title) if !tenant::is_title_in(title, format) => {
                return Err("a title has 1 to 200 bytes and no control characters");
            }
            TenantChange::Title(title) => self.title.clone_from(title),
            TenantChange::Plan(plan) if plans.newest(plan).is_none() => {
                return Err("there is no such plan");
            }
            TenantChange::ChoosePlan(plan) if !self.begins_now(plan, plans, now)? => {
                self.account.next_plan = Some((Month::of(now).next(), plan.clone()));
            }
            TenantChange::Plan(plan) | TenantChange::ChoosePlan(plan) => {
                self.account.next_plan = None;
                self.term_from(now).plan.clone_from(plan);
            }
            TenantChange::Account(change) => change.apply(self, format, now)?,
            TenantChange::Teams(teams @ 1..=10_000) => self.term_from(now).teams = *teams,
            TenantChange::Teams(_) => return Err("teams are from 1 to 10000"),
            TenantChange::Limits(limits) => {
                limits.map_or(Ok(()), |limits| limits.check())?;
                self.limits = *limits;
            }
            TenantChange::Retention(retention) => {
                retention.map_or(Ok(()), |retention| retention.check())?;
                self.retention = *retention;
            }
            TenantChange::ChooseRetention(chosen) => self.choose_retention(*chosen, plans)?,
            TenantChange::Suspended(suspended) => self.suspended = *suspended,
            TenantChange::SetMember(name, _) if !tenant::is_title_in(name, format) => {
                return Err("a member's name has 1 to 200 bytes and no control characters");
            }
            TenantChange::SetMember(_, Role::Agent) => {
                return Err(
                    "only a key can have the role `agent`: give the member another role, or create such a key",
                );
            }
            TenantChange::SetMember(name, role) => {
                self.put_member(name, *role, format, now)?;
            }
            TenantChange::RemoveMember(name) => {
                if self.member(name).is_none() {
                    return Err("there is no such member");
                }
                self.members.retain(|member| member.name != *name);
                self.account.joined.remove(&PersonId::of(name));
                if format >= Format::CEILINGS && self.account.customer.is_some() {
                    let task = Task::ReplaceAddress(PersonId::of(name));
                    self.account.add_task(task, now);
                }
                self.count_developers(format, now);
            }
            TenantChange::SpendingCap(Some(..0)) => return Err("a spending cap is at least 0"),
            TenantChange::SpendingCap(cap) => self.spending_cap = *cap,
            TenantChange::AccessLog(is_on) => self.access_log = *is_on,
            TenantChange::CapRefusesUse(refuses) => self.cap_refuses_use = *refuses,
            TenantChange::BrowserIdleSeconds(seconds) if *seconds > tenant::MAX_IDLE_SECONDS => {
                return Err("browserIdleSeconds is from 1 to 86400, or 0 for no limit");
            }
            TenantChange::BrowserIdleSeconds(seconds) => self.browser_idle_seconds = *seconds,
            TenantChange::Alerts(alerts) => {
                if alerts.len() > MAX_ALERTS || alerts.iter().any(|at| *at < 0) {
                    return Err("a tenant has at most 16 alerts, and none is negative");
                }
                self.alerts.clone_from(alerts);
            }
            TenantChange::CopiesFollowPlan(true) => {
                self.replication_source = ReplicationSource::Plan;
            }
            TenantChange::CopiesFollowPlan(false) => {
                self.replication_source = ReplicationSource::Own;
            }
            TenantChange::Erase if self.id == TenantId::DEFAULT => {
                return Err("the cluster's own tenant cannot be erased");
            }
            TenantChange::Erase => {
                (self.erased, self.suspended) = (Some(now), true);
                "erased".clone_into(&mut self.title);
                self.members.clear();
                self.account.joined.clear();
                self.account.tasks.clear();
                self.account.next_plan = None;
                self.forget_founder();
            }
            TenantChange::Regions(_) | TenantChange::Replication(_) => {
                unreachable!("they take the regions that there are")
            }
        }
        Ok(())
    }

    fn choose_retention(
        &mut self,
        chosen: Option<Retention>,
        plans: &Plans,
    ) -> Result<(), &'static str> {
        let retention = chosen.unwrap_or_default();
        retention.check()?;
        if !retention.is_within(self.retention_bound(plans)) {
            return Err(
                "the retention must not keep more than `retentionBound` in GET /api/v2/tenant",
            );
        }
        self.chosen_retention = chosen.filter(|_| retention != Retention::NONE);
        Ok(())
    }

    /// The present plan, and the scheduled one.
    fn chosen_plans(&self) -> [Option<String>; 2] {
        let next = self.account.next_plan.as_ref();
        [
            self.current().map(|term| term.plan.clone()),
            next.map(|(_, plan)| plan.clone()),
        ]
    }

    fn check_new_seat(&self, plans: &Plans, now: UnixMillis) -> Result<(), &'static str> {
        let plan = self.current().and_then(|term| plans.newest(&term.plan));
        let fee = plan.and_then(|plan| plan.fee);
        if fee.is_some_and(|fee| fee.per == Per::Developer)
            && self.restriction(plans, now) == Some(Restriction::NoCard)
        {
            return Err("another seat costs money: add a card first");
        }
        Ok(())
    }

    /// Writes a scheduled plan that has begun into the terms. It precedes every change, so the periods stay in order.
    pub(super) fn begin_scheduled_plan(&mut self, now: UnixMillis) -> Result<(), &'static str> {
        let due = self
            .account
            .next_plan
            .take_if(|(from, _)| from.start() <= now);
        let Some(((from, plan), before)) = due.zip(self.current().cloned()) else {
            return Ok(());
        };
        self.term_from(from.start()).plan = plan;
        self.record_period(&before, from.start())
    }

    fn put_member(
        &mut self,
        name: &str,
        role: Role,
        format: Format,
        now: UnixMillis,
    ) -> Result<(), &'static str> {
        let alike = self
            .member_like(name)
            .filter(|_| format >= Format::PLAN_PERIODS);
        let known = alike.map_or(name, |member| &member.name).to_owned();
        if let Some(member) = self.members.iter_mut().find(|member| member.name == known) {
            member.role = role;
        } else if self.members.len() >= MAX_MEMBERS {
            return Err("the tenant has 1000 members, the most that it may have");
        } else {
            self.members.push(Member {
                name: name.to_owned(),
                role,
                added: now,
            });
        }
        self.count_developers(format, now);
        Ok(())
    }

    /// Updates the number of developers that are paid for: members with a role above `reader`, at least 1. Since
    /// format 13, two spellings of a name are one developer.
    fn count_developers(&mut self, format: Format, now: UnixMillis) {
        let writers = self
            .members
            .iter()
            .filter(|member| member.role > Role::Reader);
        let count = if format >= Format::PLAN_PERIODS {
            let people = writers.map(|member| tenant::person_of(&member.name));
            people.collect::<BTreeSet<_>>().len()
        } else {
            writers.count()
        };
        let developers = u32::try_from(count).unwrap_or(u32::MAX).max(1);
        if self
            .current()
            .is_some_and(|term| term.developers != developers)
        {
            self.term_from(now).developers = developers;
        }
    }

    /// The terms of the current month, which may be changed. Earlier ones stay as they are.
    fn term_from(&mut self, now: UnixMillis) -> &mut Term {
        let month = Month::of(now);
        let last = self.terms.last().cloned();
        if last.as_ref().is_none_or(|term| term.from < month) {
            self.terms.push(Term {
                from: month,
                ..last.unwrap_or_else(|| Term {
                    from: month,
                    plan: OWN_PLAN.to_owned(),
                    developers: 1,
                    teams: 1,
                })
            });
        }
        self.terms
            .last_mut()
            .expect("one was there or was just added")
    }
}

//! What a row of a route table says about its requests and answers, and the oldest format that it needs.
//!
//! A row names only what its method, path and permissions do not imply: `openapi` derives the rest.

use interface::Failure;
use model::format::Format;
use model::tenant::service::Tenancy;

use super::openapi::parts::{Header, Parameter};
use super::openapi::schemas::Content;
use crate::admit::coordination::Coordination;
use crate::error::{ApiError, Code};
use crate::query::Query;

/// The status that stands for the messages of a WebSocket, for which OpenAPI has no place.
pub(super) const MESSAGES: u16 = 0;

/// Whether a route takes the console's cookie. No route that does returns a document.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConsoleUse {
    /// It needs a key.
    Refused,
    /// The call has the console's allowance, and is neither counted nor billed.
    Free,
    /// The call counts as one with the key does.
    Counted,
}

/// The description of a route.
#[derive(Clone, Copy, Debug)]
pub struct Operation {
    /// The name of its function in generated clients. It never changes.
    pub id: &'static str,
    /// What it does, in one line.
    pub summary: &'static str,
    /// The parameters of query and headers.
    pub(super) parameters: &'static [Parameter],
    pub(super) body: Option<Content>,
    pub(super) requires_body: bool,
    pub(super) answers: [Option<Answer>; 2],
    /// The statuses of errors that are not derived.
    pub(super) errors: &'static [u16],
    /// The oldest format that the route needs.
    pub(super) since: Option<Format>,
    /// Whether it takes the console's cookie.
    pub console: ConsoleUse,
    /// Which of its calls have the allowance for sharing a login.
    pub(crate) coordination: Coordination,
}

/// An answer that is no error.
#[derive(Clone, Copy, Debug)]
pub(super) struct Answer {
    pub(super) status: u16,
    pub(super) content: Content,
    pub(super) headers: &'static [Header],
}

impl Operation {
    /// An operation without parameters, body and answers.
    pub(super) const fn new(id: &'static str, summary: &'static str) -> Self {
        Self {
            id,
            summary,
            parameters: &[],
            body: None,
            requires_body: false,
            answers: [None; 2],
            errors: &[],
            since: None,
            console: ConsoleUse::Refused,
            coordination: Coordination::Never,
        }
    }

    pub(super) const fn parameters(mut self, parameters: &'static [Parameter]) -> Self {
        self.parameters = parameters;
        self
    }

    pub(super) const fn body(mut self, content: Content) -> Self {
        self.requires_body = true;
        self.optional_body(content)
    }

    pub(super) const fn optional_body(mut self, content: Content) -> Self {
        self.body = Some(content);
        self
    }

    /// Adds the answer 200, without headers of its own.
    pub(super) const fn ok(self, content: Content) -> Self {
        self.answer(200, content, &[])
    }

    pub(super) const fn answer(
        mut self,
        status: u16,
        content: Content,
        headers: &'static [Header],
    ) -> Self {
        assert!(self.answers[1].is_none(), "at most two answers");
        let free = if self.answers[0].is_none() { 0 } else { 1 };
        self.answers[free] = Some(Answer {
            status,
            content,
            headers,
        });
        self
    }

    pub(super) const fn console(mut self, console: ConsoleUse) -> Self {
        self.console = console;
        self
    }

    pub(super) const fn coordination(mut self, coordination: Coordination) -> Self {
        self.coordination = coordination;
        self
    }

    /// Checks that the route takes the console's cookie.
    pub(crate) fn check_console(&self) -> Result<(), ApiError> {
        if self.console == ConsoleUse::Refused {
            return Err(ApiError::new(
                Code::Forbidden,
                "The console cannot use this route: call it with a key",
            ));
        }
        Ok(())
    }

    pub(super) const fn errors(mut self, statuses: &'static [u16]) -> Self {
        self.errors = statuses;
        self
    }

    /// Names the oldest format that the route needs. While the cluster writes an older one, the gateway answers 503
    /// `upgrading` and does not call the handler.
    #[must_use]
    pub const fn since(mut self, format: Format) -> Self {
        self.since = Some(format);
        self
    }

    /// Checks that the cluster writes the format that the route needs. Both listeners call this after the key's check.
    pub(crate) fn check_format(&self, tenancy: &dyn Tenancy) -> Result<(), ApiError> {
        match self.since {
            Some(needed) if tenancy.format() < needed => Err(Failure::Upgrading.into()),
            _ => Ok(()),
        }
    }

    /// Whether the route has this parameter.
    pub(super) fn takes(&self, parameter: &Parameter) -> bool {
        self.parameters.iter().any(|own| own.name == parameter.name)
    }

    /// The warnings for the parts of a query that the route ignores. Both listeners add them to a success.
    pub(crate) fn query_warnings(&self, query: Option<&str>) -> Vec<String> {
        match query.map(Query::parse) {
            None => Vec::new(),
            Some(Ok(query)) => {
                let known = self.parameters.iter().filter_map(Parameter::name_in_query);
                query.ignored(&known.collect::<Vec<_>>())
            }
            // A route that reads its query refuses this one.
            Some(Err(error)) => vec![format!("the query is ignored: {error}")],
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use model::testing::MemoryTenancy;
    use model::time::{Clock, UnixMillis};

    use super::*;

    struct StoppedClock;

    impl Clock for StoppedClock {
        fn now(&self) -> UnixMillis {
            UnixMillis(1_767_225_600_000)
        }
    }

    #[test]
    fn a_route_is_refused_until_the_cluster_writes_its_format() {
        let tenancy = MemoryTenancy::with_format(Arc::new(StoppedClock), Format(14));
        let released = Operation::new("test", "A route of this test.");
        let new = released.since(Format(15));
        assert!(released.check_format(&tenancy).is_ok());
        let code = new.check_format(&tenancy).unwrap_err().code();
        assert_eq!((code.status(), code.word()), (503, "upgrading"));
        tenancy.write_format(Format(15)).unwrap();
        assert!(new.check_format(&tenancy).is_ok());
    }
}

//! Finds the row of the route table for a method and a path. Each request is looked up once, without an allocation.
//!
//! - A path that no route has gets 404, and a method that its path does not have gets 405. Neither needs a key.
//! - A name in braces matches any part of a path, also an empty one. An empty last part gets 404.
//! - `HEAD` and `CONNECT` need what `GET` needs. Only a WebSocket takes `CONNECT`; other routes answer 405.
//!
//! If a row matches, its key and limits are checked first, also before a refusal for an empty last part or for
//! `CONNECT`. Paths come from [`crate::path::split`]; this file decodes nothing.

use std::sync::LazyLock;

use http::Method;
use http::header::{self, HeaderValue};

use super::handler::{Handler, OpenHandler, PublicHandler, WorkerHandler};
use super::route::Route;
use super::table::ROUTES;
use crate::call::PathParameters;
use crate::error::{ApiError, Code};

/// Most parts that the path of a route has.
const MAX_PARTS: usize = 7;
/// The label of unknown paths.
const OTHER: &str = "other";

static RESOURCES: LazyLock<Vec<Resource>> = LazyLock::new(|| {
    let by_path = ROUTES.chunk_by(|left, right| left.path == right.path);
    by_path.map(Resource::new).collect()
});

/// What the route table says about a request.
pub(crate) struct Matched<'a> {
    /// The place of the request's label in [`labels`].
    pub(crate) label: usize,
    pub(crate) parameters: PathParameters<'a>,
    pub(crate) action: Action,
}

/// What the server does with a request.
#[derive(Clone, Copy)]
pub(crate) enum Action {
    /// Refuses it without a look at its key.
    Refuse(NoHandler),
    /// Answers it without a look at its key.
    Answer(OpenHandler),
    /// Reads its body, which may have a credential.
    Public(PublicHandler),
    /// Leaves it to a handler that checks a worker key.
    Worker(WorkerHandler),
    /// Admits it as the route requires, then runs the handler.
    Admit {
        route: &'static Route,
        handler: Result<Handler, NoHandler>,
    },
}

/// Why no handler takes a request.
#[derive(Clone, Copy)]
pub(crate) enum NoHandler {
    NotFound,
    MethodNotAllowed { allow: &'static HeaderValue },
}

impl From<NoHandler> for ApiError {
    fn from(reason: NoHandler) -> Self {
        match reason {
            NoHandler::NotFound => Code::RouteNotFound.into(),
            NoHandler::MethodNotAllowed { allow } => {
                Self::from(Code::MethodNotAllowed).header(header::ALLOW, allow.clone())
            }
        }
    }
}

/// The labels of requests in metrics and logs: each path of the table, then the label of unknown paths.
pub(crate) fn labels() -> impl Iterator<Item = &'static str> {
    let paths = RESOURCES.iter().map(|resource| resource.path);
    paths.chain([OTHER])
}

/// Looks a request up.
pub(crate) fn find<'a>(method: &Method, path: &'a str) -> Matched<'a> {
    // One part more than any route has, so that a longer path matches none.
    let mut parts = [""; MAX_PARTS + 1];
    let mut count = 0;
    for (place, part) in parts.iter_mut().zip(split(path)) {
        *place = part;
        count += 1;
    }
    for (label, resource) in RESOURCES.iter().enumerate() {
        if let Some(parameters) = resource.parameters(&parts[..count]) {
            return Matched {
                label,
                parameters,
                action: resource.action(method, path),
            };
        }
    }
    Matched {
        label: RESOURCES.len(),
        parameters: PathParameters::default(),
        action: Action::Refuse(NoHandler::NotFound),
    }
}

/// The parts of a path after its first slash.
fn split(path: &str) -> impl Iterator<Item = &str> {
    path.split('/').skip(1)
}

/// A part of a route's path.
enum Part {
    Literal(&'static str),
    /// `{id}`.
    Id,
    /// Another name in braces.
    Item,
}

/// The routes that have the same path.
struct Resource {
    path: &'static str,
    parts: Vec<Part>,
    routes: &'static [Route],
    /// The value of `Allow`.
    allow: HeaderValue,
}

impl Resource {
    fn new(routes: &'static [Route]) -> Self {
        let path = routes.first().expect("a chunk is not empty").path;
        let parts = split(path).map(|part| match part {
            "{id}" => Part::Id,
            _ if part.starts_with('{') => Part::Item,
            _ => Part::Literal(part),
        });
        let methods = routes.iter().map(|route| match route.method {
            Method::GET if route.handler.takes_connect() => "GET,HEAD,CONNECT",
            Method::GET => "GET,HEAD",
            _ => route.method.as_str(),
        });
        let allow = methods.collect::<Vec<_>>().join(",");
        Self {
            path,
            parts: parts.collect(),
            routes,
            allow: HeaderValue::from_str(&allow).expect("methods are visible ASCII"),
        }
    }

    /// The parts that vary, if the path is this resource's.
    fn parameters<'a>(&self, parts: &[&'a str]) -> Option<PathParameters<'a>> {
        if parts.len() != self.parts.len() {
            return None;
        }
        let mut parameters = PathParameters::default();
        for (wanted, part) in self.parts.iter().zip(parts) {
            match wanted {
                Part::Literal(text) if text == part => {}
                Part::Literal(_) => return None,
                Part::Id => parameters.id = Some(part),
                Part::Item => parameters.item = part,
            }
        }
        Some(parameters)
    }

    /// What to do with a request whose path is this resource's.
    fn action(&'static self, method: &Method, path: &str) -> Action {
        let lacks_last_part = path.ends_with('/') && self.path.ends_with('}');
        let refusal = if lacks_last_part {
            NoHandler::NotFound
        } else {
            NoHandler::MethodNotAllowed { allow: &self.allow }
        };
        let listed = match *method {
            Method::HEAD | Method::CONNECT => &Method::GET,
            _ => method,
        };
        let Some(route) = self.routes.iter().find(|route| route.method == *listed) else {
            return Action::Refuse(refusal);
        };
        let handler = match *method {
            _ if lacks_last_part => Err(refusal),
            Method::CONNECT if !route.handler.takes_connect() => Err(refusal),
            Method::HEAD => Ok(route.handler.for_head()),
            _ => Ok(route.handler),
        };
        match (route.is_open(), handler) {
            (true, Ok(Handler::Open(handler))) => Action::Answer(handler),
            (true, Ok(Handler::Public(handler))) => Action::Public(handler),
            (true, Ok(Handler::Worker(handler))) => Action::Worker(handler),
            (true, Err(refusal)) => Action::Refuse(refusal),
            _ => Action::Admit { route, handler },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn label_of(matched: &Matched<'_>) -> &'static str {
        labels().nth(matched.label).expect("it has a label")
    }

    #[test]
    fn every_row_is_found_by_its_method_and_path() {
        for row in ROUTES {
            let matched = find(&row.method, row.path);
            assert_eq!(label_of(&matched), row.path);
            match matched.action {
                // An open route is answered before the check of its format.
                Action::Answer(_) | Action::Public(_) | Action::Worker(_) => {
                    assert!(row.is_open() && row.operation.since.is_none(), "{row:?}");
                }
                Action::Admit { route, handler } => {
                    assert_eq!((&route.method, route.path), (&row.method, row.path));
                    assert!(handler.is_ok() && !row.is_open(), "{row:?}");
                }
                Action::Refuse(_) => panic!("{row:?} is not found"),
            }
        }
    }

    #[test]
    fn no_request_matches_two_rows() {
        let overlap = |(left, right): (&Part, &Part)| match (left, right) {
            (Part::Literal(left), Part::Literal(right)) => left == right,
            _ => true,
        };
        for (place, resource) in RESOURCES.iter().enumerate() {
            assert!(resource.parts.len() <= MAX_PARTS, "{}", resource.path);
            for other in &RESOURCES[..place] {
                let overlaps = resource.parts.len() == other.parts.len()
                    && resource.parts.iter().zip(&other.parts).all(overlap);
                assert!(!overlaps, "{} and {}", resource.path, other.path);
            }
            for (place, route) in resource.routes.iter().enumerate() {
                let mut earlier = resource.routes[..place].iter();
                assert!(
                    earlier.all(|other| other.method != route.method),
                    "{route:?}"
                );
            }
        }
    }

    #[test]
    fn a_name_is_resolved_first_unless_the_store_takes_it() {
        for row in ROUTES {
            let posts = ["/clean", "/erase", "/undelete", "/rollback"];
            let sharing = ["/lock", "/sites", "/health", "/refresh"];
            let may_create = ["/connect", "/login-browser"];
            let takes_name = row.path == "/api/v2/sessions/{id}"
                || may_create.iter().any(|end| row.path.ends_with(end))
                || row.handler.takes_connect()
                || sharing.iter().any(|end| row.path.ends_with(end))
                || row.method == Method::POST && posts.iter().any(|end| row.path.ends_with(end));
            let needs_id = row.path.contains("/sessions/{id}") && !takes_name;
            assert_eq!(matches!(row.handler, Handler::ById(_)), needs_id, "{row:?}");
        }
    }

    #[test]
    fn the_parts_that_vary_are_taken_as_they_are() {
        for (path, id, item) in [
            ("/api/v2/sessions", None, ""),
            ("/api/v2/sessions/%40Hub", Some("%40Hub"), ""),
            ("/api/v2/sessions//stats", Some(""), ""),
            ("/api/v2/sessions/a%2fb/revisions/1.2", Some("a%2fb"), "1.2"),
            ("/api/v2/keys/@key/rotate", None, "@key"),
        ] {
            let found = find(&Method::GET, path).parameters;
            assert_eq!((found.id, found.item), (id, item), "{path}");
        }
    }

    #[test]
    fn a_label_depends_on_the_path_alone() {
        for (path, label) in [
            ("/", "/"),
            ("/api/v2/sessions/x", "/api/v2/sessions/{id}"),
            ("/api/v2/sessions/", "/api/v2/sessions/{id}"),
            ("/api/v2/sessionsx", "other"),
            ("/api/v2/sessions/x/revisions/1.1/more", "other"),
            ("/api/v2/sessions/x/revisions/1.1/more/and/more", "other"),
        ] {
            for method in [Method::GET, Method::OPTIONS, Method::TRACE] {
                assert_eq!(label_of(&find(&method, path)), label, "{method} {path}");
            }
        }
    }
}

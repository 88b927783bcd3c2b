//! Handles every request, in this order: id, path and route, rate limit of the address, size of the head, a request
//! place, key and tenant (`admit`), handler. CORS headers are added to every answer.
//!
//! Guarantees:
//!
//! - Every answer has `X-Request-Id` and the CORS headers, and every error has the same shape.
//! - A handler that panics affects only its own request.
//! - No path that reaches a route, a metric or a log contains a key.

use std::convert::Infallible;
use std::net::IpAddr;
use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use axum::body::{Body, HttpBody};
use axum::response::Response;
use bytes::Bytes;
use futures::FutureExt;
use http::header::{self, HeaderName, HeaderValue};
use http::request::Parts;
use http::{Method, Request, StatusCode, Version};
use secrecy::SecretString;
use tokio::time::Instant;

use crate::access_log::RequestOrigin;
use crate::address::check_name;
use crate::admit::coordination::OutsideDailyLimit;
use crate::admit::daily_limit::DailyCall;
use crate::admit::{Admitted, RateLimitStatus};
use crate::app::App;
use crate::auth::Identity;
use crate::call::{Call, is_from_console, wait_for_regions};
use crate::console::{self, Audience, PublicCall};
use crate::error::{ApiError, Code};
use crate::limits::{ConnectionPermit, holder};
use crate::request_head::{REQUEST_ID, check_head, request_id, target};
use crate::respond::{append_warning, empty};
use crate::routes::{self, Action, ConsoleUse, Handler, Matched, NoHandler, Route, cached_loads};
use crate::{caller, client_address, cors, discovery, path, request_span};

/// Not a `PSP-Warning`, because clients cache no login that comes with one.
const KEY_EXPIRES: HeaderName = HeaderName::from_static("psp-key-expires");
const KEEP_ALIVE: HeaderName = HeaderName::from_static("keep-alive");
const READYZ: &str = "/readyz";

/// Answers the requests of a connection. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Server {
    pub(crate) app: Arc<App>,
    /// The other end of the connection.
    from: Option<IpAddr>,
}

impl Server {
    pub(crate) const fn new(app: Arc<App>) -> Self {
        Self { app, from: None }
    }

    /// The server for one connection.
    pub(crate) fn for_connection(&self, place: &ConnectionPermit) -> Self {
        Self {
            from: Some(place.peer()),
            ..self.clone()
        }
    }

    /// Answers a request. Never fails.
    pub(crate) async fn answer<B>(self, request: Request<B>) -> Result<Response, Infallible>
    where
        B: HttpBody<Data = Bytes> + Send + 'static,
        B::Error: Into<axum::BoxError>,
    {
        let started = Instant::now();
        let request = request.map(Body::new);
        let id = request_id(request.headers());
        let origin = cors::CorsRequest::from_request(&request);
        let path::Target { path, key } = path::split(request.uri().path());
        let method = request.method().clone();
        let version = request.version();
        let matched = routes::find(&method, &path);
        let app = &self.app;
        let mut span = request_span::begin(&request);
        // The future is pinned here, so that wrapping and awaiting it copy only a pointer.
        let routed = pin!(self.route(request, &path, key, &matched));
        let outcome = catch_panic(spans::within(span.context(), routed)).await;
        let refused = outcome.as_ref().err().map(ApiError::code);
        let mut response = outcome.unwrap_or_else(|error| error.render(&id));
        if method == Method::HEAD {
            response = without_body(response);
        }
        let status = response.status();
        let took = started.elapsed();
        // Probes are not counted: the 503 of a planned restart must not use up the error budget.
        let route = if path == READYZ {
            READYZ
        } else {
            app.metrics.record_answer(matched.label, status, took)
        };
        if let Some(code) = refused {
            metrics::counter!("psp_http_errors_total", "code" => code.word()).increment(1);
        }
        request_span::describe(&mut span, route, status, refused);
        if status == StatusCode::INTERNAL_SERVER_ERROR {
            tracing::error!(request = %id, %method, route, "request failed");
        } else if let Some(code) = refused.filter(|_| app.refusals.may_log()) {
            let (status, code) = (status.as_u16(), code.word());
            tracing::info!(request = %id, %method, route, status, code, "request refused");
        } else {
            tracing::debug!(request = %id, %method, route, status = status.as_u16(), ?took, "request answered");
        }
        let id = HeaderValue::from_str(&id).expect("a request id is visible ASCII");
        let headers = response.headers_mut();
        headers.insert(REQUEST_ID, id);
        if let Some(elsewhere) = app.alt_svc.get().filter(|_| version < Version::HTTP_3) {
            headers.insert(header::ALT_SVC, elsewhere.clone());
        }
        // The client's next request then takes a new connection, which a load balancer gives to another node.
        if version <= Version::HTTP_11 && app.drain_announced.load(Ordering::Relaxed) {
            (headers.entry(header::CONNECTION)).or_insert(HeaderValue::from_static("close"));
        }
        // Without this, Node.js closes a connection after 4 s, and an agent's next call waits for a handshake.
        if version == Version::HTTP_11 && !headers.contains_key(header::CONNECTION) {
            headers.insert(KEEP_ALIVE, app.keep_alive.clone());
        }
        headers
            .entry(header::CACHE_CONTROL)
            .or_insert(HeaderValue::from_static("private, no-cache"));
        headers.insert(
            header::X_CONTENT_TYPE_OPTIONS,
            HeaderValue::from_static("nosniff"),
        );
        origin.add_headers(headers);
        Ok(response)
    }

    /// Applies the limits, checks what the request's route needs, and runs its handler.
    async fn route(
        &self,
        mut request: Request<Body>,
        path: &str,
        key: Option<SecretString>,
        matched: &Matched<'_>,
    ) -> Result<Response, ApiError> {
        self.check_address_rate()?;
        check_head(&request, &self.app.limits)?;
        if request.method() == Method::OPTIONS {
            return Ok(empty(StatusCode::NO_CONTENT));
        }
        if let Some(file) =
            console::files::answer(Audience::Tenant, request.method(), path, request.headers())
        {
            return Ok(file);
        }
        let takes_place = !matches!(matched.action, Action::Public(_));
        let _place = takes_place
            .then(|| self.app.admission.acquire_request())
            .transpose()?;
        if request.uri().path() != path {
            *request.uri_mut() = target(path, request.uri())?;
        }
        let (route, handler) = match matched.action {
            Action::Refuse(reason) => return Err(reason.into()),
            Action::Answer(handler) => return Ok(handler(&self.app)),
            Action::Public(handler) => {
                return Box::pin(PublicCall::answer(
                    &self.app,
                    Audience::Tenant,
                    self.from,
                    request,
                    handler,
                ))
                .await;
            }
            Action::Worker(handler) => return handler(Arc::clone(&self.app), request).await,
            Action::Admit { route, handler } => (route, handler),
        };
        let (mut parts, body) = request.into_parts();
        let session = matched.parameters.id;
        let identity = self
            .identify(key.as_ref(), &mut parts, route, session)
            .await?;
        let served = self.serve(
            &identity,
            Request::from_parts(parts, body),
            matched,
            route,
            handler,
        );
        let outcome = pin!(served).await;
        if let Some(code) = outcome.as_ref().err().map(ApiError::code) {
            Box::pin(caller::log_refusal(&self.app, &identity, session, code)).await;
        }
        outcome
    }

    /// Admits an authenticated request, and runs its handler.
    async fn serve(
        &self,
        identity: &Identity,
        request: Request<Body>,
        matched: &Matched<'_>,
        route: &Route,
        handler: Result<Handler, NoHandler>,
    ) -> Result<Response, ApiError> {
        let (mut parts, body) = request.into_parts();
        let mut admitted = admit(&self.app, identity, &mut parts, route).await?;
        let method = parts.method.clone();
        let endpoints =
            (self.app.discovery).endpoints(&parts.headers, identity, &*self.app.sessions);
        let cached = match (handler, matched.parameters.id) {
            (Ok(Handler::Read), Some(session)) => {
                cached_loads::answer(&self.app, identity, &parts, session).await
            }
            _ => None,
        };
        let outcome = if let Some(response) = cached {
            Ok(response)
        } else {
            let request = Request::from_parts(parts, body);
            let handled = self.handle(identity, request, matched, route, handler, &admitted);
            // The future has some 14 KB, which the short path neither allocates nor copies.
            Box::pin(handled).await
        };
        self.account(
            identity,
            &method,
            admitted.is_counted,
            admitted.daily_call.as_mut(),
            with_endpoints(outcome, endpoints),
        )
    }

    /// Runs the handler of an admitted request.
    async fn handle(
        &self,
        identity: &Identity,
        request: Request<Body>,
        matched: &Matched<'_>,
        route: &Route,
        handler: Result<Handler, NoHandler>,
        admitted: &Admitted,
    ) -> Result<Response, ApiError> {
        let (parts, body) = request.into_parts();
        let caller = identity.clone();
        let is_safe = parts.method.is_safe();
        let warnings = route.operation.query_warnings(parts.uri.query());
        let permit = &admitted.permit;
        let carried_out = pin!(async {
            route.needs.check(&caller)?;
            route.check_standing(caller.access.standing, &parts)?;
            let handler = handler?;
            route.operation.check_format(&*self.app.tenancy)?;
            if !is_safe {
                routes::check_honored(&route.operation, &parts)?;
            }
            let call = Call::new(&self.app, caller, parts, body, matched.parameters, permit);
            if let Some(name) = call.name() {
                check_name(&call.caller, name)?;
            }
            if !route.waits {
                // Pinned, because awaiting it by value would copy it.
                return pin!(handler.run(call)).await;
            }
            let (app, permit) = (Arc::clone(&self.app), Arc::clone(permit));
            let waited =
                async move { wait_for_regions(&app, &*permit, Box::pin(handler.run(call))).await };
            if route.control && !is_safe {
                // In a task of its own, a change is completed and audited even if the client disconnects. The rate
                // limit of audited changes limits the number of these tasks.
                let task = self
                    .app
                    .tasks
                    .spawn(spans::within(spans::current(), Box::pin(waited)));
                return task.await.map_err(|_panic| Code::Internal)?;
            }
            waited.await
        });
        // Panics are caught here, so that the call counts as failed and is given back to the tenant's day.
        let mut outcome = catch_panic(carried_out).await;
        if let Ok(response) = &mut outcome {
            if admitted.has_deposit {
                self.app.call_limits.return_deposit(identity, response);
            }
            for warning in &warnings {
                append_warning(response.headers_mut(), warning);
            }
        }
        outcome
    }

    /// Authenticates a request. `key` and `session` are those in the path.
    async fn identify(
        &self,
        key: Option<&SecretString>,
        parts: &mut Parts,
        route: &Route,
        session: Option<&str>,
    ) -> Result<Identity, ApiError> {
        let proxies = &self.app.limits.trusted_proxies;
        let client = |peer| client_address::of(peer, &parts.headers, proxies);
        let origin = RequestOrigin {
            address: self.from.and_then(client),
            operation: route.operation.id,
        };
        let identified = caller::identify(&self.app, key, parts, route).await;
        if matches!(&identified, Err(error) if error.code() == Code::Unauthorized) {
            let session = session.and_then(|id| id.parse().ok());
            caller::log_ended_key(&self.app, key, &parts.headers, origin, session);
        }
        Ok(Identity {
            origin,
            ..identified?
        })
    }

    fn check_address_rate(&self) -> Result<(), ApiError> {
        if let Some((from, rate)) = self.from.zip(self.app.limits.requests_per_address) {
            let rate = rate.get();
            self.app
                .address_rates
                .take(holder(from), rate, rate)
                .map_err(|status| status.refuse(ApiError::address_limit(rate)))?;
        }
        Ok(())
    }

    /// Counts an admitted call, and completes its answer.
    fn account(
        &self,
        identity: &Identity,
        method: &Method,
        is_counted: bool,
        taken: Option<&mut DailyCall>,
        outcome: Result<Response, ApiError>,
    ) -> Result<Response, ApiError> {
        let failed = is_our_fault(&outcome);
        let now = self.app.clock.now();
        if is_counted {
            self.app.call_counts.record(identity, method, !failed, now);
        }
        match &outcome {
            Ok(_) => self.app.note_key_use(identity, now),
            Err(error) => self.app.denials.note(identity, error.code()),
        }
        let rate = taken.map(|taken| {
            taken.refund_on_drop = failed;
            taken.rate
        });
        let mut outcome = outcome.map_err(|error| self.app.explain(identity, error));
        if let Ok(response) = &mut outcome
            && let Some(date) = identity.near_expiry(now)
        {
            let date = HeaderValue::from_str(&date).expect("a date is visible ASCII");
            response.headers_mut().insert(KEY_EXPIRES, date);
        }
        with_rate_headers(outcome, rate)
    }
}

/// Applies the limits of a caller's key and tenant.
async fn admit(
    app: &App,
    caller: &Identity,
    parts: &mut Parts,
    route: &Route,
) -> Result<Admitted, ApiError> {
    app.check_origin(caller)
        .inspect_err(|error| app.denials.note(caller, error.code()))?;
    let is_console = is_from_console(&parts.headers);
    let is_control = route.control && route.needs.check(caller).is_ok();
    if is_console && route.operation.console == ConsoleUse::Free {
        return Box::pin(app.call_limits.take_console(caller, is_control)).await;
    }
    let taken = if is_control {
        app.call_limits.take_control(caller).await
    } else if let Some(call) = route.operation.coordination.of(parts) {
        let taken = Box::pin(app.call_limits.take_coordination(caller, call)).await;
        let has_daily_limit = caller.access.limits.calls_per_day.is_some();
        if has_daily_limit && taken.as_ref().is_ok_and(|taken| taken.daily_call.is_none()) {
            parts.extensions.insert(OutsideDailyLimit);
        }
        taken
    } else {
        app.call_limits.take(caller).await
    };
    // A call that cannot be admitted by the cluster's fault counts as failed.
    let admitted = taken.inspect_err(|refused| {
        if refused.code().status() >= 500 {
            app.call_counts
                .record(caller, &parts.method, false, app.clock.now());
        }
    });
    admitted.map_err(|error| app.explain(caller, error))
}

/// Turns a panic into an internal error.
fn catch_panic(
    answered: impl Future<Output = Result<Response, ApiError>>,
) -> impl Future<Output = Result<Response, ApiError>> {
    let outcome = AssertUnwindSafe(answered).catch_unwind();
    outcome.map(|outcome| outcome.unwrap_or_else(|_panic| Err(Code::Internal.into())))
}

/// Whether a request failed by the cluster's fault.
fn is_our_fault(outcome: &Result<Response, ApiError>) -> bool {
    match outcome {
        Ok(response) => response.status().is_server_error(),
        Err(error) => error.is_our_fault(),
    }
}

/// Adds the state of the tenant's daily limit to an answer.
fn with_rate_headers(
    outcome: Result<Response, ApiError>,
    rate: Option<RateLimitStatus>,
) -> Result<Response, ApiError> {
    let Some(rate) = rate else {
        return outcome;
    };
    match outcome {
        Ok(mut response) => {
            rate.add_headers(response.headers_mut());
            Ok(response)
        }
        Err(error) => Err(error.with_headers(|headers| rate.add_headers(headers))),
    }
}

/// Adds the cluster's public addresses to a response. An error has them too, because the client needs them most then.
fn with_endpoints(
    outcome: Result<Response, ApiError>,
    endpoints: Option<HeaderValue>,
) -> Result<Response, ApiError> {
    let Some(endpoints) = endpoints else {
        return outcome;
    };
    match outcome {
        Ok(mut response) => {
            response
                .headers_mut()
                .insert(discovery::ENDPOINTS, endpoints);
            Ok(response)
        }
        Err(error) => Err(error.header(discovery::ENDPOINTS, endpoints)),
    }
}

/// The answer to a `HEAD` request: without a body, but with the length that it would have. This includes errors.
fn without_body(response: Response) -> Response {
    let (mut parts, body) = response.into_parts();
    if let Some(length) = body.size_hint().exact().filter(|length| *length > 0) {
        parts
            .headers
            .insert(header::CONTENT_LENGTH, HeaderValue::from(length));
    }
    Response::from_parts(parts, Body::empty())
}

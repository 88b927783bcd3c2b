//! The server's side of the web console, whose pages are in `gateway/console`. `docs/design/console.md` has the reasons.
//!
//! | file | what |
//! |---|---|
//! | `files.rs` | serves the built pages |
//! | `cookie.rs` | the cookie, and the requests for which it counts |
//! | `public_call.rs` | a request that has its credential in the body |
//! | `sign_in.rs` | signs in and out, on both listeners |
//! | `links.rs` | links that sign in once |
//! | `invitations.rs` | links with which a member makes a key |
//! | `sso.rs` | single sign-on |

pub(crate) mod cookie;
pub(crate) mod files;
pub(crate) mod invitations;
pub(crate) mod links;
mod public_call;
pub(crate) mod sign_in;
pub(crate) mod sso;

pub(crate) use public_call::PublicCall;

/// The listener that serves a console. A cookie or link of one does not count on the other.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Audience {
    Tenant,
    Operator,
}

impl Audience {
    const fn name(self) -> &'static str {
        match self {
            Self::Tenant => "tenant",
            Self::Operator => "operator",
        }
    }
}

//! Single sign-on to the console.

use serde::Deserialize;

/// The provider of OpenID Connect.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct SsoConfig {
    /// The provider's issuer, as in `https://login.example.com`. Default: no single sign-on.
    pub issuer: Option<String>,
    /// The id under which the console is registered there, with `/console/sso` as its redirect address. Set it together
    /// with `sso.issuer`.
    pub client_id: Option<String>,
    /// The claim that has a member's name, such as `sub`. People must not be able to choose its value. Default: `email`,
    /// which counts only with `email_verified` or Entra ID's `xms_edov`.
    pub member_claim: Option<String>,
    /// The tenant that the console's form suggests. Default: people type its name.
    pub tenant: Option<String>,
}

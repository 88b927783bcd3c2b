//! The session document and the forms of other tools.
//!
//! The gateway never builds these types: it passes documents on as bytes. A client may have encrypted a part of its
//! document, so [`Session`] has these parts as plain JSON. The private types describe them in the OpenAPI document.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use utoipa::ToSchema;
use utoipa::openapi::schema::{ArrayBuilder, Object, SchemaType, Type};

use crate::members::optional_members;

/// A session as the server returns it.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct Session {
    /// The URL of the protocol's JSON schema.
    #[serde(rename = "$schema")]
    #[schema(schema_with = schema_url)]
    pub schema: String,
    /// The version of the protocol.
    #[schema(schema_with = protocol_version)]
    pub protocol_version: String,
    /// The session's id.
    #[schema(format = "uuid")]
    pub id: String,
    /// A label for people. It need not be unique.
    #[schema(value_type = String)]
    pub name: Value,
    /// Labels by which lists and API keys select sessions.
    #[schema(value_type = Vec<String>)]
    pub tags: Value,
    /// The cookies.
    #[schema(value_type = Vec<Cookie>)]
    pub cookies: Value,
    /// The `localStorage` and `sessionStorage` of each origin.
    #[schema(value_type = Vec<Origin>)]
    pub origins: Value,
    /// The browser's settings.
    #[schema(value_type = BrowserContext)]
    pub browser_context: Value,
    /// Where the session was captured.
    #[schema(value_type = Source)]
    pub source: Value,
    /// The session's times.
    pub timestamps: Timestamps,
    /// The SHA-256 of `JSON.stringify({cookies, origins, indexedDB})`, in hex.
    pub checksum: String,
    /// All other members.
    #[serde(flatten)]
    #[schema(value_type = SessionInput)]
    pub other: Map<String, Value>,
}

/// A session with the additional members of version 1.
#[derive(Serialize, Deserialize, ToSchema)]
pub struct SessionV1 {
    #[serde(flatten)]
    v1: MembersV1,
    #[serde(flatten)]
    session: Session,
}

/// Cookies in the form of Puppeteer, Selenium, the DevTools protocol or a browser extension.
#[derive(Serialize, Deserialize, ToSchema)]
#[schema(value_type = Vec<Object>)]
pub struct CookieList(Vec<Value>);

/// The answer to an earlier write. Its `session` is saved.
#[derive(Serialize, Deserialize, ToSchema)]
pub struct WriteAnswer {
    session: SessionInput,
}

optional_members! {
    /// A session as a client sends it. Unknown members are kept. The server sets `id`, `checksum`,
    /// `timestamps.created` and `timestamps.updated`.
    pub struct SessionInput {
        /// A label for people. It need not be unique.
        #[schema(default = "Untitled Session")]
        name: String,
        /// A longer text for people.
        description: String,
        /// Labels by which lists and API keys select sessions.
        tags: Vec<String>,
        /// The cookies.
        #[schema(value_type = Vec<Cookie>)]
        cookies: Value,
        /// The `localStorage` and `sessionStorage` of each origin.
        #[schema(value_type = Vec<Origin>)]
        origins: Value,
        /// The IndexedDB databases.
        #[serde(rename = "indexedDB")]
        #[schema(value_type = Vec<Database>)]
        indexed_db: Value,
        /// The registered service workers.
        #[schema(value_type = Vec<ServiceWorker>)]
        service_workers: Value,
        /// The browser's settings.
        #[schema(value_type = BrowserContext)]
        browser_context: Value,
        /// Where the session was captured.
        #[schema(value_type = Source)]
        source: Value,
        /// The session's times.
        timestamps: Timestamps,
        /// How the client encrypted parts of the session.
        #[schema(value_type = Encryption)]
        encryption: Value,
        ..other
    }

    /// A session as a client of version 1 sends it.
    pub struct SessionInputV1 {
        /// A label for people.
        name: String,
        /// The cookies.
        cookies: Vec<Cookie>,
        /// The `localStorage` of each domain. A domain becomes the origin `https://domain`.
        #[schema(value_type = Vec<DomainStorage>)]
        local_storage: Value,
        /// The browser's `User-Agent`.
        user_agent: String,
        /// The size of the browser's window.
        #[schema(value_type = Viewport)]
        viewport: Value,
        ..other
    }

    /// The times of a session.
    pub struct Timestamps {
        /// When the session was created. The server sets it.
        #[schema(format = DateTime)]
        created: String,
        /// When it was last changed. The server sets it.
        #[schema(format = DateTime)]
        updated: String,
        /// When the client read it from the browser.
        #[schema(format = DateTime)]
        captured: String,
        /// When it expires.
        #[schema(format = DateTime)]
        expires: String,
        ..other
    }

    /// Playwright's storage state.
    pub struct StorageState {
        /// The cookies.
        cookies: Vec<Cookie>,
        /// The `localStorage` and IndexedDB of each origin.
        #[schema(value_type = Vec<PlaywrightOrigin>)]
        origins: Value,
        ..other
    }

    /// A cookie.
    pub struct Cookie {
        /// Its name.
        name: String,
        /// Its value.
        value: String,
        /// Its domain. A leading dot includes the subdomains.
        domain: String,
        /// Its path.
        path: String,
        /// Its expiry in seconds since 1970, or -1 for a session cookie.
        expires: f64,
        /// Whether it is hidden from scripts.
        http_only: bool,
        /// Whether it is only sent over HTTPS.
        secure: bool,
        /// Whether it is sent with requests from other sites.
        #[schema(value_type = SameSite)]
        same_site: String,
        /// Its priority in Chromium.
        #[schema(value_type = String)]
        priority: Value,
        /// Chromium's `SameParty` attribute.
        #[schema(value_type = bool)]
        same_party: Value,
        /// The scheme of the URL that set it.
        #[schema(value_type = String)]
        source_scheme: Value,
        /// The port of the URL that set it.
        #[schema(value_type = i64)]
        source_port: Value,
        /// The site by which it is partitioned: a string, or the object of the DevTools protocol.
        partition_key: Value,
        ..other
    }

    /// The storage of one origin.
    struct Origin {
        origin: String,
        local_storage: Storage,
        session_storage: Storage,
        ..other
    }

    /// An entry of `localStorage` or `sessionStorage`.
    struct StorageEntry { key: String, value: String, size: f64, truncated: bool, ..other }

    /// An IndexedDB database.
    struct Database { origin: String, name: String, version: f64, object_stores: Vec<ObjectStore>, ..other }

    /// An object store of an IndexedDB database.
    struct ObjectStore {
        name: String,
        #[schema(schema_with = key_path)]
        key_path: Value,
        auto_increment: bool,
        indexes: Vec<StoreIndex>,
        records: Vec<StoreRecord>,
        ..other
    }

    /// An index of an object store.
    struct StoreIndex {
        name: String,
        #[schema(schema_with = index_key_path)]
        key_path: Value,
        unique: bool,
        multi_entry: bool,
        ..other
    }

    /// A record of an object store.
    struct StoreRecord { key: Value, value: Value, ..other }

    /// A registered service worker.
    struct ServiceWorker {
        origin: String,
        #[serde(rename = "scriptURL")]
        script_url: String,
        scope: String,
        registration_id: String,
        state: String,
        ..other
    }

    /// The settings of a browser.
    struct BrowserContext {
        user_agent: String,
        viewport: Viewport,
        geolocation: BTreeMap<String, Value>,
        permissions: Permissions,
        timezone_id: String,
        locale: String,
        color_scheme: String,
        ..other
    }

    /// The size of a browser's window in pixels, and its kind of device.
    struct Viewport {
        width: f64,
        height: f64,
        device_scale_factor: f64,
        is_mobile: bool,
        has_touch: bool,
        is_landscape: bool,
        ..other
    }

    /// Where a session was captured.
    pub(crate) struct Source {
        /// The browser or tool, such as `chrome`, `firefox`, `playwright`, `puppeteer` or `api`.
        r#type: String,
        /// The method, such as `cdp`, `storage-state`, `profile-copy` or `manual`.
        capture_method: String,
        profile_path: String,
        profile_name: String,
        service_id: String,
        merged_from: Vec<String>,
        ..other
    }

    /// How the client encrypted the members in `encryptedFields`. The server stores them as they are.
    struct Encryption {
        algorithm: String,
        #[schema(inline)]
        key_derivation: KeyDerivation,
        iterations: f64,
        salt: String,
        iv: String,
        encrypted_fields: Vec<String>,
        ..other
    }

    struct MembersV1 {
        local_storage: Vec<DomainStorage>,
        user_agent: String,
        viewport: Viewport,
        #[schema(format = DateTime)]
        created_at: String,
        #[schema(format = DateTime)]
        updated_at: String,
    }

    /// The `localStorage` of a domain, in version 1.
    struct DomainStorage { domain: String, data: BTreeMap<String, Value>, ..other }

    /// The storage of one origin in Playwright's storage state.
    struct PlaywrightOrigin {
        origin: String,
        local_storage: Vec<PlaywrightEntry>,
        #[serde(rename = "indexedDB")]
        indexed_db: Vec<BTreeMap<String, Value>>,
        ..other
    }

    /// An entry of `localStorage` in Playwright's storage state.
    struct PlaywrightEntry { name: String, value: String, ..other }
}

/// A list of entries, or an object with a member for each entry.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
#[serde(untagged)]
enum Storage {
    Entries(Vec<StorageEntry>),
    Members(BTreeMap<String, Value>),
}

/// The names of granted permissions, or for each origin the state of each permission: `granted`, `denied` or `prompt`.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
#[serde(untagged)]
enum Permissions {
    Names(Vec<String>),
    ByOrigin(BTreeMap<String, BTreeMap<String, String>>),
}

#[derive(Serialize, Deserialize, ToSchema)]
enum SameSite {
    Strict,
    Lax,
    None,
}

#[derive(Clone, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
enum KeyDerivation {
    Pbkdf2,
    Scrypt,
    Argon2id,
}

/// The schema of a string that has one value.
pub(crate) fn constant(value: &str) -> Object {
    let string = Object::builder().schema_type(Type::String);
    string.enum_values(Some([value])).build()
}

fn schema_url() -> Object {
    constant("https://psp.dev/schema/v2.json")
}

fn protocol_version() -> Object {
    constant("2.0.0")
}

fn key_path() -> ArrayBuilder {
    index_key_path().schema_type(SchemaType::from_iter([
        Type::String,
        Type::Array,
        Type::Null,
    ]))
}

fn index_key_path() -> ArrayBuilder {
    let strings = ArrayBuilder::new().items(Object::with_type(Type::String));
    strings.schema_type(SchemaType::from_iter([Type::String, Type::Array]))
}

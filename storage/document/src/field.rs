//! The fields of a document, with their names and types.
//!
//! A known field with a wrong type is refused. `null` counts as a missing field. Fields that are not listed here can
//! have any value. No field is required: a cookie without a path is stored as sent.

use super::error::DocumentError;
use super::text::Text;
use super::token::Kind;
use super::tokenizer::Reader;

/// A top-level field that is stored as one section. The number is part of the stored format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub(crate) enum Field {
    Name = 0,
    Description = 1,
    Tags = 2,
    Cookies = 3,
    Origins = 4,
    IndexedDb = 5,
    ServiceWorkers = 6,
    BrowserContext = 7,
    Source = 8,
    Encryption = 9,
    Playwright = 10,
}

impl Field {
    /// The number of fields.
    pub(crate) const COUNT: usize = 11;

    /// All fields, in the order in which a document is served.
    pub(crate) const ALL: [Self; Self::COUNT] = [
        Self::Name,
        Self::Description,
        Self::Tags,
        Self::Cookies,
        Self::Origins,
        Self::IndexedDb,
        Self::ServiceWorkers,
        Self::BrowserContext,
        Self::Source,
        Self::Encryption,
        Self::Playwright,
    ];

    /// The name in JSON.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Name => "name",
            Self::Description => "description",
            Self::Tags => "tags",
            Self::Cookies => "cookies",
            Self::Origins => "origins",
            Self::IndexedDb => "indexedDB",
            Self::ServiceWorkers => "serviceWorkers",
            Self::BrowserContext => "browserContext",
            Self::Source => "source",
            Self::Encryption => "encryption",
            Self::Playwright => "playwright",
        }
    }

    /// The field with this key.
    pub(crate) fn of_key(key: Text<'_>) -> Option<Self> {
        Self::ALL.into_iter().find(|field| key.is(field.name()))
    }

    /// The type of the field.
    pub(crate) const fn value_type(self) -> &'static ValueType {
        match self {
            Self::Name | Self::Description => &ValueType::Text,
            Self::Tags => &ValueType::List(&ValueType::Text),
            Self::Cookies => &ValueType::List(&ValueType::Fields(COOKIE)),
            Self::Origins => &ValueType::List(&ValueType::Fields(ORIGIN)),
            Self::IndexedDb => &ValueType::List(&ValueType::Fields(DATABASE)),
            Self::ServiceWorkers => &ValueType::List(&ValueType::Fields(SERVICE_WORKER)),
            Self::BrowserContext => &ValueType::Fields(BROWSER_CONTEXT),
            Self::Source => &ValueType::Fields(SOURCE),
            Self::Encryption => &ValueType::Fields(ENCRYPTION),
            Self::Playwright => &ValueType::Fields(&[]),
        }
    }
}

/// The type of a value. Every field also accepts `null`, but no element of an array does.
#[derive(Debug)]
pub(crate) enum ValueType {
    Text,
    Number,
    Boolean,
    /// An array of values of this type.
    List(&'static Self),
    /// An object whose fields have these types, if they are there.
    Fields(&'static [(&'static str, Self)]),
    /// An object whose values are strings, or an array of objects with a key and a value.
    Storage,
    /// A string or an array of strings.
    TextOrTexts,
    /// A string or an object.
    TextOrObject,
    /// An object by origin, with an object of strings for each; or an array of strings.
    Permissions,
}

/// A cookie's fields.
pub(crate) const COOKIE: &[(&str, ValueType)] = &[
    ("name", ValueType::Text),
    ("value", ValueType::Text),
    ("domain", ValueType::Text),
    ("path", ValueType::Text),
    ("expires", ValueType::Number),
    ("httpOnly", ValueType::Boolean),
    ("secure", ValueType::Boolean),
    ("sameSite", ValueType::Text),
    ("priority", ValueType::Text),
    ("sameParty", ValueType::Boolean),
    ("sourceScheme", ValueType::Text),
    ("sourcePort", ValueType::Number),
    // The DevTools protocol has an object here, Playwright a string.
    ("partitionKey", ValueType::TextOrObject),
];

/// An origin's fields.
pub(crate) const ORIGIN: &[(&str, ValueType)] = &[
    ("origin", ValueType::Text),
    ("localStorage", ValueType::Storage),
    ("sessionStorage", ValueType::Storage),
];

/// The fields of an entry of localStorage or sessionStorage.
pub(crate) const STORAGE_ENTRY: &[(&str, ValueType)] = &[
    ("key", ValueType::Text),
    ("name", ValueType::Text),
    ("value", ValueType::Text),
    ("size", ValueType::Number),
    ("truncated", ValueType::Boolean),
];

const DATABASE: &[(&str, ValueType)] = &[
    ("origin", ValueType::Text),
    ("name", ValueType::Text),
    ("version", ValueType::Number),
    (
        "objectStores",
        ValueType::List(&ValueType::Fields(OBJECT_STORE)),
    ),
];

const OBJECT_STORE: &[(&str, ValueType)] = &[
    ("name", ValueType::Text),
    ("keyPath", ValueType::TextOrTexts),
    ("autoIncrement", ValueType::Boolean),
    ("indexes", ValueType::List(&ValueType::Fields(INDEX))),
    ("records", ValueType::List(&ValueType::Fields(&[]))),
];

const INDEX: &[(&str, ValueType)] = &[
    ("name", ValueType::Text),
    ("keyPath", ValueType::TextOrTexts),
    ("unique", ValueType::Boolean),
    ("multiEntry", ValueType::Boolean),
];

const SERVICE_WORKER: &[(&str, ValueType)] = &[
    ("origin", ValueType::Text),
    ("scriptURL", ValueType::Text),
    ("scope", ValueType::Text),
    ("registrationId", ValueType::Text),
    ("state", ValueType::Text),
];

const BROWSER_CONTEXT: &[(&str, ValueType)] = &[
    ("userAgent", ValueType::Text),
    ("viewport", ValueType::Fields(VIEWPORT)),
    ("geolocation", ValueType::Fields(GEOLOCATION)),
    ("permissions", ValueType::Permissions),
    ("timezoneId", ValueType::Text),
    ("locale", ValueType::Text),
    ("colorScheme", ValueType::Text),
];

/// The fields of a viewport.
pub(crate) const VIEWPORT: &[(&str, ValueType)] = &[
    ("width", ValueType::Number),
    ("height", ValueType::Number),
    ("deviceScaleFactor", ValueType::Number),
    ("isMobile", ValueType::Boolean),
    ("hasTouch", ValueType::Boolean),
    ("isLandscape", ValueType::Boolean),
];

const GEOLOCATION: &[(&str, ValueType)] = &[
    ("latitude", ValueType::Number),
    ("longitude", ValueType::Number),
    ("accuracy", ValueType::Number),
];

const SOURCE: &[(&str, ValueType)] = &[
    ("type", ValueType::Text),
    ("captureMethod", ValueType::Text),
    ("profilePath", ValueType::Text),
    ("profileName", ValueType::Text),
    ("serviceId", ValueType::Text),
    ("mergedFrom", ValueType::TextOrTexts),
];

const ENCRYPTION: &[(&str, ValueType)] = &[
    ("algorithm", ValueType::Text),
    ("keyDerivation", ValueType::Text),
    ("iterations", ValueType::Number),
    ("salt", ValueType::Text),
    ("iv", ValueType::Text),
    ("encryptedFields", ValueType::List(&ValueType::Text)),
];

impl ValueType {
    /// Skips the next value and checks its type. The recursion is as deep as the tables above.
    ///
    /// # Errors
    /// When the text is not JSON or the value has another type.
    pub(crate) fn check(&self, reader: &mut Reader<'_>) -> Result<(), DocumentError> {
        match self {
            Self::Text => reader.text().map(|_| ()),
            Self::Number => reader.number().map(|_| ()),
            Self::Boolean => reader.boolean().map(|_| ()),
            Self::List(element) => {
                reader.enter_array()?;
                while reader.next_item()? {
                    element.check(reader)?;
                }
                Ok(())
            }
            Self::Fields(fields) => {
                reader.enter_object()?;
                while let Some(key) = reader.next_key()? {
                    check_field(reader, fields, key)?;
                }
                Ok(())
            }
            Self::Storage => check_storage(reader),
            Self::Permissions => check_permissions(reader),
            Self::TextOrTexts => match reader.kind()? {
                Kind::Text => reader.text().map(|_| ()),
                Kind::Array => Self::List(&Self::Text).check(reader),
                Kind::Object | Kind::Number | Kind::Boolean | Kind::Null => {
                    Err(reader.wrong_type("a string or an array of strings"))
                }
            },
            Self::TextOrObject => match reader.kind()? {
                Kind::Text | Kind::Object => reader.skip(),
                Kind::Array | Kind::Number | Kind::Boolean | Kind::Null => {
                    Err(reader.wrong_type("a string or an object"))
                }
            },
        }
    }
}

/// Skips the value of an object's field, and checks its type if the field is listed.
///
/// # Errors
/// When the text is not JSON or the value has another type.
pub(crate) fn check_field(
    reader: &mut Reader<'_>,
    fields: &[(&str, ValueType)],
    key: Text<'_>,
) -> Result<(), DocumentError> {
    match fields.iter().find(|(name, _)| key.is(name)) {
        Some((_, shape)) if reader.kind()? != Kind::Null => shape.check(reader),
        _ => reader.skip(),
    }
}

fn check_storage(reader: &mut Reader<'_>) -> Result<(), DocumentError> {
    match reader.kind()? {
        Kind::Array => ValueType::List(&ValueType::Fields(STORAGE_ENTRY)).check(reader),
        Kind::Object => {
            reader.enter_object()?;
            while reader.next_key()?.is_some() {
                reader.text()?;
            }
            Ok(())
        }
        Kind::Text | Kind::Number | Kind::Boolean | Kind::Null => {
            Err(reader.wrong_type("an array or an object"))
        }
    }
}

fn check_permissions(reader: &mut Reader<'_>) -> Result<(), DocumentError> {
    match reader.kind()? {
        Kind::Array => ValueType::List(&ValueType::Text).check(reader),
        Kind::Object => {
            reader.enter_object()?;
            while reader.next_key()?.is_some() {
                reader.enter_object()?;
                while reader.next_key()?.is_some() {
                    reader.text()?;
                }
            }
            Ok(())
        }
        Kind::Text | Kind::Number | Kind::Boolean | Kind::Null => {
            Err(reader.wrong_type("an object by origin, or an array of strings"))
        }
    }
}

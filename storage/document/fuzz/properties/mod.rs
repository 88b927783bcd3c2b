//! Properties of the parsers and writers that hold for every input. The fuzzer checks them with generated inputs, and
//! the tests with saved ones. Each function panics if a property is broken.
//!
//! | file | content |
//! |---|---|
//! | `documents` | what is saved comes back: documents, changes, storage states, stored bytes, dates |
//! | `conversions` | each form in and out: valid output and warnings, within the bounds |
//! | `cost` | the bounds of output and memory |
//! | `stretch` | makes a large input of a small one, to find what multiplies it |

pub(crate) mod conversions;
mod cost;
mod documents;
mod stretch;

use std::hash::{DefaultHasher, Hasher};

use document::forms::Form;

use conversions::WRITERS;

/// One in so many accepted inputs of the fuzzer is also stretched. That takes as long as all the others together.
const STRETCH_INTERVAL: u64 = 16;
/// The bytes that the fuzzer adds at each stretched place.
const STRETCH_BYTES: usize = 128 * 1024;

/// What the inputs of a target are.
#[derive(Clone, Copy)]
enum Input {
    /// A body in this form, or in a detected one. It is then written in every form.
    Body(Option<Form>),
    /// A document and a change of it, separated by a byte 0xFF.
    Change,
    /// Something that is not converted.
    Other,
}

/// A subject of fuzzing. Its saved inputs are in the folder of `corpus` that has its name.
#[derive(Clone, Copy)]
pub(crate) struct Target {
    pub(crate) name: &'static str,
    input: Input,
    round_trip: fn(&[u8]),
}

/// All targets. Those of detected forms differ in their saved inputs.
pub(crate) const TARGETS: [Target; 14] = [
    Target::new("psp", Input::Body(Some(Form::Psp)), documents::create),
    Target::new(
        "playwright",
        Input::Body(Some(Form::Playwright)),
        documents::playwright,
    ),
    Target::form("puppeteer", Some(Form::Puppeteer)),
    Target::form("selenium", Some(Form::Selenium)),
    Target::form("cdp", Some(Form::Cdp)),
    Target::form("netscape", Some(Form::Netscape)),
    Target::form("cookie-header", Some(Form::CookieHeader)),
    Target::form("tough-cookie", None),
    Target::form("steel", None),
    Target::form("har", None),
    Target::form("devtools", None),
    Target::new("change", Input::Change, documents::change),
    Target::new("stored", Input::Other, documents::stored),
    Target::new("date", Input::Other, documents::date),
];

impl Target {
    const fn new(name: &'static str, input: Input, round_trip: fn(&[u8])) -> Self {
        Self {
            name,
            input,
            round_trip,
        }
    }

    const fn form(name: &'static str, form: Option<Form>) -> Self {
        Self::new(name, Input::Body(form), |_| ())
    }

    /// The target with this name.
    pub(crate) fn named(name: &str) -> Self {
        let target = TARGETS.into_iter().find(|target| target.name == name);
        target.expect("a target has the name of a folder in `corpus`")
    }

    /// Checks an input, and at times a stretched one. The input decides which, so a finding repeats.
    pub(crate) fn fuzz(self, data: &[u8]) {
        let mut hasher = DefaultHasher::new();
        hasher.write(data);
        let seed = hasher.finish();
        if self.check(data) && seed.is_multiple_of(STRETCH_INTERVAL) {
            self.check_stretched(data, seed, STRETCH_BYTES);
        }
    }

    /// Checks all properties. Returns whether the input was accepted for a conversion.
    fn check(self, data: &[u8]) -> bool {
        (self.round_trip)(data);
        match self.input {
            Input::Body(form) => {
                let detected = form.is_some() && conversions::save(data, None).is_some();
                conversions::save_and_read(data, form, &WRITERS) || detected
            }
            Input::Change => conversions::change(data),
            Input::Other => false,
        }
    }

    /// Checks the bounds with an input that `seed` stretches at one or two places, by `bytes` each.
    pub(crate) fn check_stretched(self, data: &[u8], seed: u64, bytes: usize) {
        let mut random = stretch::Random(seed);
        let data = stretch::stretched(data, &mut random, bytes);
        match self.input {
            Input::Body(form) => {
                let writer = WRITERS[random.below(WRITERS.len())];
                conversions::save_and_read(&data, form, &[writer]);
            }
            Input::Change => {
                conversions::change(&data);
            }
            Input::Other => {}
        }
    }
}

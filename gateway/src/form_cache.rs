//! Keeps logins in the form in which they were last given out, because users load far more often than they save.
//!
//! An entry is used only for the very document in memory that it was made from. So the cache decides nothing about versions or access.

use bytes::Bytes;
use document::forms::Output;
use document::{FieldsId, Sections};
use model::id::SessionId;
use model::lru::Lru;
use parking_lot::Mutex;

/// Most bytes of all entries, and of one.
const MAX_BYTES: usize = 32 << 20;
const MAX_ENTRY_BYTES: usize = MAX_BYTES / 8;
/// Approximate memory of an entry besides its texts.
const ENTRY_BYTES: usize = 768;

/// A body and its warnings.
type Converted = (Bytes, Vec<String>);

fn size((body, warnings): &Converted) -> usize {
    ENTRY_BYTES + body.len() + warnings.iter().map(String::len).sum::<usize>()
}

#[derive(Default)]
struct Entries {
    by_form: Lru<(SessionId, Output), (FieldsId, Converted), { usize::MAX }>,
    bytes: usize,
}

/// See the module.
#[derive(Default)]
pub(crate) struct FormCache(Mutex<Entries>);

impl FormCache {
    pub(crate) fn get(
        &self,
        session: SessionId,
        output: Output,
        sections: &Sections,
    ) -> Option<Converted> {
        self.0
            .lock()
            .by_form
            .get(&(session, output))
            .filter(|(source, _)| source.is_of(sections))
            .map(|(_, converted)| converted.clone())
    }

    pub(crate) fn insert(
        &self,
        session: SessionId,
        output: Output,
        source: FieldsId,
        converted: &Converted,
    ) {
        let mut entries = self.0.lock();
        entries.bytes -= entries
            .by_form
            .remove(&(session, output))
            .map_or(0, |(_, old)| size(&old));
        if size(converted) <= MAX_ENTRY_BYTES {
            entries.bytes += size(converted);
            entries
                .by_form
                .insert((session, output), (source, converted.clone()));
        }
        while entries.bytes > MAX_BYTES
            && let Some((_, oldest)) = entries.by_form.evict()
        {
            entries.bytes -= size(&oldest);
        }
    }
}

#[test]
fn an_entry_serves_only_its_document_and_form_until_newer_ones_need_its_room() {
    let (cache, id) = (FormCache::default(), |number| {
        SessionId::from_bytes([number; 16])
    });
    let first = document::create(&r#"{"name":"a"}"#.into())
        .unwrap()
        .sections;
    let changed = document::put(&first, &r#"{"cookies":[{"name":"a","value":"b"}]}"#.into())
        .unwrap()
        .sections;
    let insert = |number| {
        cache.insert(
            id(number),
            Output::Cdp,
            FieldsId::of(&first),
            &(vec![0; 1 << 20].into(), Vec::new()),
        );
    };
    let has = |number, output, sections| cache.get(id(number), output, sections).is_some();
    [0; 40].into_iter().for_each(insert);
    assert!(
        has(0, Output::Cdp, &first)
            && !has(0, Output::Cdp, &changed)
            && !has(0, Output::Netscape, &first)
    );
    (1..32).for_each(insert);
    assert!(!has(0, Output::Cdp, &first) && has(1, Output::Cdp, &first));
}

//! Scrubs find damage in old segments without a restart.

use super::*;
use crate::log::LogCursor;

/// A log of several segments.
fn filled(disk: &SimDisk) -> (LogEngine, ManualWriter) {
    let (engine, mut writer, _) = open(disk, small());
    let log = engine.group(1);
    for round in 0..60 {
        write(
            &log,
            &mut writer,
            entries(1, round * 2..round * 2 + 2, 3000),
        );
    }
    assert!(engine.stats().segments > 4);
    (engine, writer)
}

/// Scrubs all old segments in small steps. Returns the bytes read, and the damaged generations.
fn scrub(engine: &LogEngine) -> (u64, Vec<u64>) {
    let (mut bytes, mut damaged) = (0, Vec::new());
    let mut cursor = LogCursor::default();
    for _ in 0..10_000 {
        let step = engine.sealed_segments().scrub(cursor, 10_000);
        bytes += step.bytes;
        damaged.extend(step.damaged);
        match step.next {
            Some(next) => cursor = next,
            None => return (bytes, damaged),
        }
    }
    panic!("the scrub does not end");
}

#[test]
fn an_intact_log_is_read_up_to_its_newest_segment_without_findings() {
    let disk = SimDisk::new(1);
    let (engine, _writer) = filled(&disk);
    let (bytes, damaged) = scrub(&engine);
    assert!(damaged.is_empty(), "{damaged:?}");
    let cold = (engine.stats().segments - 1) as u64;
    assert!(bytes > cold * 40_000, "{bytes} bytes of {cold} segments");
}

#[test]
fn a_flipped_bit_anywhere_in_an_old_segment_is_detected() {
    for seed in 0..40 {
        let disk = SimDisk::new(seed);
        let (engine, _writer) = filled(&disk);
        let name = segment(&disk, false);
        let offsets = batches(&disk, &name);
        let number = usize::try_from(seed).unwrap();
        let place = offsets[number % offsets.len()];
        disk.flip_bits(&name, place + 40 + number * 20, 3).unwrap();
        let (_, damaged) = scrub(&engine);
        assert_eq!(damaged.len(), 1, "seed {seed}: batch at {place}");
    }
}

#[test]
fn segments_that_are_purged_during_a_scrub_are_skipped() {
    let disk = SimDisk::new(2);
    let (engine, mut writer) = filled(&disk);
    let first = engine.sealed_segments().scrub(LogCursor::default(), 1);
    let log = engine.group(1);
    log.purge(id(1, 100));
    write(&log, &mut writer, entries(1, 120..122, 3000));
    let oldest = engine.stats().oldest_generation;
    assert!(oldest > 1, "segments were released");
    let mut cursor = first.next.unwrap();
    while let step = engine.sealed_segments().scrub(cursor, u64::MAX)
        && let Some(next) = step.next
    {
        assert_eq!(step.damaged, None);
        cursor = next;
    }
}

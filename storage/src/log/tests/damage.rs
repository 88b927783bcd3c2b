//! Decayed, lost and mixed-up files: a damaged log does not open, and a damaged entry is not served.

use super::*;
use crate::log::{Damage, OpenError};

/// Writes a log with this many appends, and closes it.
fn written(disk: &SimDisk, appends: u64) {
    let (engine, mut writer, _) = open(disk, small());
    let log = engine.group(1);
    for number in 0..appends {
        write(
            &log,
            &mut writer,
            entries(1, 2 * number..2 * number + 2, 3000),
        );
    }
    drop(engine);
    writer.run_until_idle();
}

fn damage(disk: &SimDisk) -> Option<Damage> {
    match LogEngine::open_manual(Arc::new(disk.clone()), small()) {
        Ok(_) => None,
        Err(OpenError::Damaged(damage)) => Some(damage),
        Err(other) => panic!("{other:?}"),
    }
}

#[test]
fn a_flipped_byte_in_the_middle_is_damage() {
    let disk = SimDisk::new(1);
    written(&disk, 4);
    let name = segment(&disk, true);
    let starts = batches(&disk, &name);
    assert_eq!(starts.len(), 4);
    for start in &starts[..3] {
        // These offsets are in the header, in a record's header and in a payload: a checksum covers every meaningful
        // byte.
        for offset in [
            0, 9, 17, 25, 33, 41, 45, 61, 64, 69, 73, 77, 81, 97, 104, 5000,
        ] {
            disk.flip_bits(&name, start + offset, 4).unwrap();
            assert!(
                damage(&disk).is_some(),
                "byte {offset} of the batch at {start}"
            );
            disk.flip_bits(&name, start + offset, 4).unwrap();
        }
    }
    assert!(damage(&disk).is_none(), "repaired, it opens");
}

#[test]
fn a_flipped_byte_in_the_last_batch_is_damage_if_the_watermark_covers_it() {
    let disk = SimDisk::new(1);
    written(&disk, 4);
    let name = segment(&disk, true);
    let last = *batches(&disk, &name).last().unwrap();
    disk.flip_bits(&name, last + 100, 1).unwrap();
    assert!(matches!(
        damage(&disk),
        Some(Damage::Behind {
            found: 3,
            expected: 4
        })
    ));
}

#[test]
fn a_log_with_an_invalid_last_batch_beyond_the_watermark_opens() {
    let (disk, engine, mut writer) = open_new(1, with_late_watermark());
    let log = engine.group(1);
    for number in 0..4 {
        write(&log, &mut writer, entries(1, number..number + 1, 3000));
    }
    let disk = disk.crash(CrashKeeps::Nothing);
    let name = segment(&disk, true);
    let last = *batches(&disk, &name).last().unwrap();
    disk.flip_bits(&name, last + 100, 1).unwrap();
    let (engine, _writer, recovery) = open(&disk, small());
    assert!(recovery.torn_tail);
    assert_eq!(read_all(&engine.group(1)), entries(1, 0..3, 3000));
}

#[test]
fn a_flipped_byte_in_an_old_segment_is_damage() {
    let disk = SimDisk::new(1);
    written(&disk, 40);
    let name = segment(&disk, false);
    let starts = batches(&disk, &name);
    disk.flip_bits(&name, starts[2] + 200, 1).unwrap();
    assert!(matches!(damage(&disk), Some(Damage::Batch { .. })));
    disk.flip_bits(&name, starts[2] + 200, 1).unwrap();
    disk.flip_bits(&name, starts[starts.len() - 1] + 200, 1)
        .unwrap();
    assert!(
        matches!(damage(&disk), Some(Damage::Chain { .. })),
        "the last batch of a segment that is not the last"
    );
    disk.flip_bits(&name, starts[starts.len() - 1] + 200, 1)
        .unwrap();
    disk.flip_bits(&name, 70, 1).unwrap();
    assert!(damage(&disk).is_some(), "the first batch of a segment");
}

#[test]
fn a_lost_segment_is_damage() {
    for newest in [true, false] {
        let disk = SimDisk::new(1);
        written(&disk, 40);
        disk.lose_file(&segment(&disk, newest));
        assert!(damage(&disk).is_some(), "newest {newest}");
    }
    let disk = SimDisk::new(1);
    written(&disk, 40);
    for name in segments(&disk) {
        disk.lose_file(&name);
    }
    assert!(matches!(
        damage(&disk),
        Some(Damage::Behind { found: 0, .. })
    ));
}

#[test]
fn a_lost_segment_in_the_middle_is_reported() {
    let disk = SimDisk::new(1);
    written(&disk, 60);
    let oldest = segment(&disk, false);
    let names = segments(&disk);
    let middle = names
        .iter()
        .find(|name| **name != oldest && **name != segment(&disk, true))
        .unwrap();
    disk.lose_file(middle);
    assert!(matches!(damage(&disk), Some(Damage::Segment { .. })));
}

#[test]
fn a_lost_or_damaged_watermark_is_damage() {
    let disk = SimDisk::new(1);
    written(&disk, 4);
    disk.flip_bits("watermark", 3, 1).unwrap();
    disk.flip_bits("watermark", 4099, 1).unwrap();
    assert!(matches!(damage(&disk), Some(Damage::Watermark)));
    disk.lose_file("watermark");
    assert!(matches!(damage(&disk), Some(Damage::Watermark)));
}

#[test]
fn a_lost_first_batch_of_the_newest_segment_is_detected() {
    // The watermark does not cover the segment, but the batches after its first one reveal the loss.
    let (disk, engine, mut writer) = open_new(1, with_late_watermark());
    let log = engine.group(1);
    for number in 0..20 {
        write(
            &log,
            &mut writer,
            entries(1, 2 * number..2 * number + 2, 3000),
        );
    }
    let disk = disk.crash(CrashKeeps::Nothing);
    let name = segment(&disk, true);
    assert!(batches(&disk, &name).len() > 1);
    disk.flip_bits(&name, 100, 1).unwrap();
    assert!(matches!(damage(&disk), Some(Damage::Segment { .. })));
}

#[test]
fn a_segment_that_cannot_be_read_is_damage() {
    let disk = SimDisk::new(1);
    written(&disk, 4);
    disk.fail_reads(&segment(&disk, true), io::ErrorKind::Other);
    assert!(matches!(damage(&disk), Some(Damage::Unreadable { .. })));
}

#[test]
fn a_misdirected_write_is_detected() {
    let (disk, engine, mut writer) = open_new(1, small());
    let log = engine.group(1);
    for number in 0..4 {
        if number == 2 {
            disk.misdirect_write(8192);
        }
        write(&log, &mut writer, entries(1, number..number + 1, 3000));
    }
    assert!(damage(&disk.crash(CrashKeeps::Nothing)).is_some());
}

#[test]
fn reading_a_damaged_entry_is_an_error() {
    let config = small_with(|config| config.tail_bytes_per_group = 0);
    let (disk, engine, mut writer) = open_new(1, config);
    let log = engine.group(1);
    write(&log, &mut writer, entries(1, 1..4, 3000));
    let name = segment(&disk, true);
    for offset in [64, 70, 74, 82, 90, 98, 64 + 40 + 9] {
        disk.flip_bits(&name, offset, 1).unwrap();
        assert_eq!(
            log.read(1, 2, 9).unwrap_err().kind(),
            io::ErrorKind::InvalidData,
            "byte {offset}"
        );
        assert_eq!(
            log.read(2, 4, 9999).unwrap(),
            entries(1, 2..4, 3000),
            "its neighbors are served"
        );
        disk.flip_bits(&name, offset, 1).unwrap();
    }
    assert_eq!(read_all(&log), entries(1, 1..4, 3000));
    assert_eq!(engine.stats().damaged_reads, 7);
}

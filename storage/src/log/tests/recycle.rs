//! Reuse of segments: generations, checkpoints, slow groups, and retired files.

use super::*;

/// In each round, appends two entries of 3,000 bytes and purges all but the newest few.
fn churn(log: &GroupLog, writer: &mut ManualWriter, rounds: u64) {
    for _ in 0..rounds {
        let next = log.state().last.map_or(0, |last| last.index + 1);
        log.append(entries(1, next..next + 2, 3000), ignore());
        writer.run_until_idle();
        if next > 8 {
            log.purge(id(1, next - 8));
        }
    }
}

#[test]
fn segments_are_used_again_under_new_generations() {
    let (disk, engine, mut writer) = open_new(1, small());
    let log = engine.group(1);
    engine.group(2).save_vote(vote(9), ignore());
    churn(&log, &mut writer, 200);
    let stats = engine.stats();
    assert!(stats.segments <= 3, "{stats:?}");
    let files = segments(&disk).len();
    assert!(files <= 6, "{files} files for 200 rounds");
    let before = read_all(&log);
    let disk = disk.crash(CrashKeeps::Nothing);
    let (engine, _writer, recovery) = open(&disk, small());
    assert!(recovery.segments <= 3);
    assert!(read_all(&engine.group(1)).ends_with(&before));
    assert_eq!(
        engine.group(2).vote(),
        Some(vote(9)),
        "a vote outlives the segment it was written to"
    );
}

#[test]
fn segments_are_filled_with_zeros_once_and_not_again_when_reused() {
    let config = small_with(|config| config.segment_bytes = 1 << 20);
    let (disk, engine, mut writer) = open_new(1, config);
    let log = engine.group(1);
    // Each round writes a batch, sometimes a watermark, and seldom zeros: four times 256 KiB for each segment.
    let mut writes = |rounds| {
        let before = (disk.writes(), engine.stats().watermarks);
        churn(&log, &mut writer, rounds);
        let marks = engine.stats().watermarks - before.1;
        disk.writes() - before.0 - marks - rounds
    };
    assert_eq!(writes(20), 1);
    assert!((3..=5).contains(&writes(100)));
    // The log now alternates between three files.
    writes(600);
    let again = writes(600);
    assert!(again <= 3, "{again} writes beside the batches");
}

#[test]
fn the_log_opens_after_a_crash_at_any_sync_while_segments_are_reused() {
    for skip in 0..120 {
        let (disk, engine, mut writer) = open_new(skip, small());
        let log = engine.group(1);
        churn(&log, &mut writer, 30);
        disk.interrupt_sync(skip);
        churn(&log, &mut writer, 60);
        let disk = disk.crash(if skip % 2 == 0 {
            CrashKeeps::Random
        } else {
            CrashKeeps::Everything
        });
        let (engine, mut writer, _) = open(&disk, small());
        let log = engine.group(1);
        let state = log.state();
        let (first, last) = (
            state.purged.map_or(0, |purged| purged.index + 1),
            state.last.unwrap().index,
        );
        assert_eq!(
            read_all(&log),
            entries(1, first..last + 1, 3000),
            "skip {skip}"
        );
        churn(&log, &mut writer, 30);
        assert!(engine.failure().is_none());
    }
}

#[test]
fn a_slow_group_is_reported_and_keeps_its_entries() {
    let (disk, engine, mut writer) = open_new(1, small());
    let (slow, fast) = (engine.group(1), engine.group(2));
    slow.append(entries(1, 1..3, 100), ignore());
    churn(&fast, &mut writer, 100);
    assert_eq!(engine.oldest_segment_groups(), [1]);
    assert!(engine.stats().segments > 8);
    slow.purge(id(1, 2));
    churn(&fast, &mut writer, 2);
    assert_eq!(engine.oldest_segment_groups(), [2]);
    assert!(engine.stats().segments <= 3);
    let disk = disk.crash(CrashKeeps::Nothing);
    let (engine, _writer, _) = open(&disk, small());
    assert_eq!(engine.group(1).state().last, Some(id(1, 2)));
}

#[test]
fn a_truncated_or_removed_group_keeps_no_segment() {
    let (disk, engine, mut writer) = open_new(1, small());
    let (one, two, fast) = (engine.group(1), engine.group(2), engine.group(3));
    one.append(entries(1, 1..3, 100), ignore());
    two.append(entries(1, 1..3, 100), ignore());
    churn(&fast, &mut writer, 50);
    assert_eq!(engine.oldest_segment_groups(), [1, 2]);
    one.truncate_after(None, ignore());
    engine.remove_group(2, ignore());
    churn(&fast, &mut writer, 2);
    assert!(engine.stats().segments <= 3);
    let disk = disk.crash(CrashKeeps::Nothing);
    assert_eq!(open(&disk, small()).2.groups, [1, 3]);
}

#[test]
fn a_reader_of_purged_entries_never_reads_reused_bytes() {
    let folder = tempfile::tempdir().unwrap();
    let disk: Arc<dyn Disk> = Arc::new(RealDisk::open(folder.path()).unwrap());
    let config = small_with(|config| config.tail_bytes_per_group = 0);
    let (engine, _) = LogEngine::open(disk, config).unwrap();
    let log = engine.group(1);
    append(&log, entries(1, 0..8, 3000)).unwrap();
    std::thread::scope(|scope| {
        let reader = scope.spawn(|| {
            for _ in 0..3000 {
                for entry in log
                    .read(0, u64::MAX, 30_000)
                    .expect("a read is never damaged by recycling")
                {
                    assert_eq!(entry, super::entry(1, entry.id.index, 3000));
                }
            }
        });
        let mut next = 8;
        while !reader.is_finished() && next < 4000 {
            append(&log, entries(1, next..next + 2, 3000)).unwrap();
            next += 2;
            log.purge(id(1, next - 8));
        }
        reader.join().unwrap();
    });
    assert_eq!(engine.stats().damaged_reads, 0);
}

#[test]
fn many_groups_fit_in_a_checkpoint() {
    let (disk, engine, mut writer) = open_new(1, small());
    for group in 0..200 {
        engine.group(group).save_vote(vote(group.into()), ignore());
        engine.group(group).append(entries(1, 0..3, 500), ignore());
    }
    writer.run_until_idle();
    churn(&engine.group(999), &mut writer, 60);
    let disk = disk.crash(CrashKeeps::Nothing);
    let (engine, _writer, _) = open(&disk, small());
    for group in 0..200 {
        assert_eq!(engine.group(group).vote(), Some(vote(group.into())));
        assert_eq!(read_all(&engine.group(group)), entries(1, 0..3, 500));
    }
}

#[test]
fn another_segment_size_takes_effect_with_new_segments() {
    let (disk, engine, mut writer) = open_new(1, small());
    churn(&engine.group(1), &mut writer, 20);
    let before = read_all(&engine.group(1));
    let disk = disk.crash(CrashKeeps::Nothing);
    for segment_bytes in [128 << 10, 32 << 10] {
        let config = small_with(|config| config.segment_bytes = segment_bytes);
        let (engine, mut writer, _) = open(&disk, config);
        let log = engine.group(1);
        assert!(read_all(&log).ends_with(&before[before.len() - 1..]) || segment_bytes == 32 << 10);
        churn(&log, &mut writer, 60);
        drop(engine);
        writer.run_until_idle();
    }
    let (engine, _writer, _) = open(&disk, small());
    assert_eq!(payload(&read_all(&engine.group(1))[0]).len(), 3000);
}

/// Whether any file of the disk contains these bytes.
fn has(disk: &SimDisk, bytes: &[u8]) -> bool {
    let names = disk.list().unwrap();
    let contents = names.iter().map(|name| disk.content(name).unwrap());
    let mut found = contents.filter(|all| all.windows(bytes.len()).any(|it| it == bytes));
    found.next().is_some()
}

#[test]
fn purged_entries_leave_the_disk_when_their_segments_are_retired() {
    let (disk, engine, mut writer) = open_new(1, small());
    let (log, quiet) = (engine.group(1), engine.group(2));
    let secret = Entry {
        id: id(1, 1),
        payload: Bytes::from_static(b"a wrapped key that is to go"),
    };
    quiet.append(vec![entry(1, 0, 10), secret.clone()], ignore());
    churn(&log, &mut writer, 60);
    quiet.purge(id(1, 1));
    churn(&log, &mut writer, 60);
    assert!(has(&disk, &secret.payload), "a free file still has it");
    engine.retire_segments();
    writer.run_until_idle();
    assert!(
        !engine.are_segments_retired(),
        "a group still needs old entries"
    );
    log.purge(log.state().last.unwrap());
    churn(&log, &mut writer, 1);
    writer.run_until_idle();
    assert!(engine.are_segments_retired());
    let disk = disk.crash(CrashKeeps::Nothing);
    assert!(!has(&disk, &secret.payload));
    let (engine, mut writer, _) = open(&disk, small());
    churn(&engine.group(1), &mut writer, 60);
    assert!(engine.failure().is_none());
}

#[test]
fn segments_of_an_idle_log_are_retired_too() {
    let (disk, engine, mut writer) = open_new(1, small());
    let log = engine.group(1);
    churn(&log, &mut writer, 3);
    let last = log.state().last.unwrap();
    log.purge(last);
    while writer.step() == super::super::StepResult::Progressed {}
    let secret = entry(1, last.index, 3000).payload;
    assert!(has(&disk, &secret));
    engine.retire_segments();
    writer.run_until_idle();
    assert!(engine.are_segments_retired());
    assert!(!has(&disk, &secret));
}

#[test]
fn purges_of_an_idle_log_are_written_on_request() {
    let (_disk, engine, mut writer) = open_new(1, small());
    let log = engine.group(1);
    churn(&log, &mut writer, 3);
    engine.retire_segments();
    writer.run_until_idle();
    log.purge(log.state().last.unwrap());
    writer.run_until_idle();
    assert!(
        !engine.are_segments_retired(),
        "a purge alone causes no write"
    );
    engine.write_purges();
    writer.run_until_idle();
    assert!(engine.are_segments_retired());
}

#[test]
fn segments_are_not_retired_before_the_next_batch_is_durable() {
    let (_disk, engine, mut writer) = open_new(1, small());
    let log = engine.group(1);
    churn(&log, &mut writer, 60);
    writer.pause_before_sync();
    engine.retire_segments();
    assert_eq!(writer.step(), super::super::StepResult::Written);
    assert!(!engine.are_segments_retired());
}

//! Power failures and failing disks: acknowledged operations survive, others survive as a prefix.

use super::*;
use crate::log::StepResult;

const KEEPS: [CrashKeeps; 3] = [
    CrashKeeps::Nothing,
    CrashKeeps::Everything,
    CrashKeeps::Random,
];

#[test]
fn a_crash_between_append_and_sync_loses_only_what_was_not_acknowledged() {
    for keeps in KEEPS {
        let (disk, engine, mut writer) = open_new(5, small());
        let (log, calls) = (engine.group(1), Calls::default());
        log.append(entries(1, 1..5, 2000), calls.note(1));
        writer.run_until_idle();
        log.append(entries(1, 5..9, 2000), calls.note(2));
        disk.interrupt_sync(0);
        assert_eq!(writer.run_until_idle(), StepResult::Ended);
        assert_eq!(calls.all(), [(1, true), (2, false)]);
        let disk = disk.crash(keeps);
        let (engine, _writer, recovery) = open(&disk, small());
        let found = read_all(&engine.group(1));
        assert_eq!(found, entries(1, 1..found.len() as u64 + 1, 2000));
        match keeps {
            CrashKeeps::Nothing => assert_eq!((found.len(), recovery.torn_tail), (4, false)),
            CrashKeeps::Everything => assert_eq!(found.len(), 8),
            CrashKeeps::Random => assert!([4, 8].contains(&found.len())),
        }
    }
}

#[test]
fn a_batch_that_a_killed_process_left_in_the_page_cache_is_synced_first() {
    for segments in [1, 30] {
        let (disk, engine, mut writer) = open_new(5, small());
        let log = engine.group(1);
        for number in 0..segments {
            write(&log, &mut writer, entries(1, number..number + 1, 9000));
        }
        log.append(entries(1, segments..segments + 1, 9000), ignore());
        disk.interrupt_sync(0);
        writer.run_until_idle();
        let disk = disk.kill();
        let (engine, _writer, _) = open(&disk, small());
        let found = read_all(&engine.group(1));
        assert_eq!(found, entries(1, 0..segments + 1, 9000));
        assert_eq!(read_after_crash(&disk, CrashKeeps::Nothing), found);
    }
}

#[test]
fn a_batch_that_a_failed_sync_left_in_the_page_cache_is_written_again() {
    // The system treats the pages of a failed sync as written, so a later sync alone would not write them.
    let (disk, engine, mut writer) = open_new(5, small());
    engine.group(1).append(entries(1, 0..2, 9000), ignore());
    writer.run_until_idle();
    engine.group(1).append(entries(1, 2..4, 9000), ignore());
    disk.fail_sync(0, io::ErrorKind::Other);
    writer.run_until_idle();
    let disk = disk.kill();
    let (engine, _writer, _) = open(&disk, small());
    assert_eq!(read_all(&engine.group(1)), entries(1, 0..4, 9000));
    assert_eq!(
        read_after_crash(&disk, CrashKeeps::Nothing),
        entries(1, 0..4, 9000)
    );
}

#[test]
fn the_writer_is_idle_when_everything_and_the_watermark_are_durable() {
    let config = small_with(|config| config.watermark_every = Duration::from_millis(500));
    let (disk, engine, mut writer) = open_new(5, config);
    let log = engine.group(1);
    // The watermark follows the first batch of a segment at once, and later ones after its interval.
    log.save_vote(vote(1), ignore());
    assert_eq!(writer.run_until_idle(), StepResult::Idle(None));
    log.append(entries(1, 1..9, 100), ignore());
    assert!(matches!(writer.run_until_idle(), StepResult::Idle(Some(_))));
    log.save_committed(Some(id(1, 5)));
    log.purge(id(1, 3));
    let limit = tokio::time::Instant::now() + Duration::from_secs(20);
    while writer.run_until_idle() != StepResult::Idle(None) {
        assert!(tokio::time::Instant::now() < limit);
        std::thread::yield_now();
    }
    let writes = disk.writes();
    log.save_committed(Some(id(1, 6)));
    assert_eq!(
        writer.run_until_idle(),
        StepResult::Idle(None),
        "a committed log id alone does not wake the writer"
    );
    assert_eq!(disk.writes(), writes);
    let disk = disk.crash(CrashKeeps::Nothing);
    let (engine, _writer, _) = open(&disk, small());
    let log = engine.group(1);
    assert_eq!(
        (log.committed(), log.state().purged),
        (Some(id(1, 5)), Some(id(1, 3)))
    );
}

#[test]
fn a_log_with_a_torn_tail_opens_and_overwrites_it() {
    let mut torn = 0;
    for seed in 0..50 {
        let mut disk = SimDisk::new(seed);
        let mut kept = 1;
        for round in 0..4 {
            let (engine, mut writer, recovery) = open(&disk, small());
            torn += usize::from(recovery.torn_tail);
            let log = engine.group(1);
            let last = log.state().last.map_or(0, |last| last.index);
            assert!(last + 1 >= kept, "seed {seed} round {round}");
            assert_eq!(read_all(&log), entries(1, 1..last + 1, 900));
            write(&log, &mut writer, entries(1, last + 1..last + 3, 900));
            kept = last + 3;
            log.append(entries(1, kept..kept + 8, 900), ignore());
            disk.interrupt_sync(0);
            writer.run_until_idle();
            disk = disk.crash(CrashKeeps::Random);
        }
    }
    assert!(torn > 20, "batches were torn: {torn}");
}

#[test]
fn votes_and_appends_survive_only_with_the_operations_before_them() {
    for seed in 0..100 {
        for vote_first in [true, false] {
            let (disk, engine, mut writer) = open_new(seed, with_batches_of(1));
            let log = engine.group(1);
            log.save_vote(vote(1), ignore());
            writer.run_until_idle();
            if vote_first {
                log.save_vote(vote(2), ignore());
            }
            log.append(entries(2, 1..3, 600), ignore());
            if !vote_first {
                log.save_vote(vote(2), ignore());
            }
            disk.interrupt_sync(seed % 3);
            writer.run_until_idle();
            let disk = disk.crash(CrashKeeps::Random);
            let (engine, _writer, _) = open(&disk, small());
            let log = engine.group(1);
            let (voted, appended) = (
                log.vote() == Some(vote(2)),
                log.state().last == Some(id(2, 2)),
            );
            let (first, second) = if vote_first {
                (voted, appended)
            } else {
                (appended, voted)
            };
            assert!(first || !second, "seed {seed}, vote first {vote_first}");
        }
    }
}

#[test]
fn a_truncation_with_an_append_after_it_never_leaves_a_mix() {
    for seed in 0..100 {
        let (disk, engine, mut writer) = open_new(seed, with_batches_of(1));
        let log = engine.group(1);
        write(&log, &mut writer, entries(1, 1..6, 700));
        log.truncate_after(Some(2), ignore());
        log.append(entries(2, 3..5, 700), ignore());
        log.append(entries(2, 5..9, 700), ignore());
        disk.interrupt_sync(seed % 4);
        writer.run_until_idle();
        let found = read_after_crash(&disk, CrashKeeps::Random);
        let old = entries(1, 1..6, 700);
        let new: Vec<_> = entries(1, 1..3, 700)
            .into_iter()
            .chain(entries(2, 3..9, 700))
            .collect();
        let allowed = found == old || (found.len() >= 2 && new.starts_with(&found));
        assert!(allowed, "seed {seed}: {found:?}");
    }
}

#[test]
fn a_disk_error_fails_all_waiting_and_all_later_operations() {
    for write in [true, false] {
        let (disk, engine, mut writer) = open_new(1, with_batches_of(3000));
        let (one, two, calls) = (engine.group(1), engine.group(2), Calls::default());
        one.append(entries(1, 1..3, 10), calls.note(1));
        writer.run_until_idle();
        if write {
            disk.fail_write(0, io::ErrorKind::Other);
        } else {
            disk.fail_sync(0, io::ErrorKind::Other);
        }
        one.append(entries(1, 3..6, 2000), calls.note(2));
        two.save_vote(vote(1), calls.note(3));
        two.append(entries(1, 1..9, 2000), calls.note(4));
        assert_eq!(writer.run_until_idle(), StepResult::Ended);
        assert_eq!(calls.all(), [(1, true), (2, false), (3, false), (4, false)]);
        one.append(entries(1, 6..7, 10), calls.note(5));
        two.save_vote(vote(2), calls.note(6));
        two.truncate_after(None, calls.note(7));
        engine.remove_group(1, calls.note(8));
        assert_eq!(
            calls.all()[4..],
            [(5, false), (6, false), (7, false), (8, false)]
        );
        assert!(two.read(0, 9, 9).is_err() && engine.failure().is_some());
        assert_eq!(engine.stats().queued_ops, 0);
        assert!(engine.close().is_err());
    }
}

#[tokio::test]
async fn waiting_for_a_truncation_ends_with_the_failure() {
    let (disk, engine, mut writer) = open_new(1, small());
    let log = engine.group(1);
    log.append(entries(1, 1..9, 10), ignore());
    log.truncate_after(Some(1), ignore());
    disk.fail_sync(0, io::ErrorKind::Other);
    let (result, _) = tokio::join!(log.wait_truncated(), async { writer.run_until_idle() });
    assert!(result.is_err());
    assert!(log.wait_for_queue().await.is_err());
}

#[test]
fn a_dropped_writer_fails_waiting_operations() {
    let (_disk, engine, writer) = open_new(1, small());
    let calls = Calls::default();
    engine.group(1).append(entries(1, 1..9, 10), calls.note(1));
    drop(writer);
    assert_eq!(calls.all(), [(1, false)]);
}

#[test]
fn the_committed_log_id_always_names_an_entry_of_the_log() {
    for seed in 0..60 {
        let (disk, engine, mut writer) = open_new(seed, with_batches_of(1));
        let log = engine.group(1);
        write(&log, &mut writer, entries(1, 1..6, 100));
        // A new leader replaces the last entries, and commits the new ones before this node has them on disk.
        engine.group(2).save_vote(vote(1), ignore());
        log.truncate_after(Some(3), ignore());
        log.append(entries(2, 4..6, 100), ignore());
        log.save_committed(Some(id(2, 5)));
        disk.interrupt_sync(seed % 5);
        writer.run_until_idle();
        let disk = disk.crash(CrashKeeps::Random);
        let (engine, _writer, _) = open(&disk, small());
        let log = engine.group(1);
        if let Some(committed) = log.committed() {
            assert_eq!(log.id_at(committed.index), Some(committed), "seed {seed}");
        }
    }
}

#[test]
fn a_disk_that_ignores_syncs_causes_no_wrong_entries() {
    let (disk, engine, mut writer) = open_new(1, small());
    let log = engine.group(1);
    write(&log, &mut writer, entries(1, 1..5, 100));
    disk.set_ignore_syncs(true);
    write(&log, &mut writer, entries(1, 5..9, 100));
    let disk = disk.crash(CrashKeeps::Nothing);
    // Only other nodes can detect this loss. The remaining entries are correct.
    let (engine, _writer, _) = open(&disk, small());
    assert_eq!(read_all(&engine.group(1)), entries(1, 1..5, 100));
}

#[test]
fn an_old_image_opens_with_its_old_content() {
    let (disk, engine, mut writer) = open_new(1, small());
    let log = engine.group(1);
    write(&log, &mut writer, entries(1, 1..5, 1000));
    let image = disk.image();
    for round in 0..40 {
        write(
            &log,
            &mut writer,
            entries(1, 5 + 4 * round..9 + 4 * round, 3000),
        );
        log.purge(id(1, 4 * round));
    }
    let disk = disk.restore(&image);
    let (engine, _writer, _) = open(&disk, small());
    assert_eq!(read_all(&engine.group(1)), entries(1, 1..5, 1000));
}

//! A full disk, a full log, or a long queue: the log pauses and resumes by itself.

use super::*;
use crate::log::StepResult;

#[test]
fn writes_pause_on_a_full_disk_and_resume() {
    let (disk, engine, mut writer) = open_new(1, small());
    let (log, calls) = (engine.group(1), Calls::default());
    log.append(entries(1, 1..3, 3000), calls.note(1));
    writer.run_until_idle();
    disk.set_full(true);
    log.append(entries(1, 3..5, 3000), calls.note(2));
    log.save_vote(vote(1), calls.note(3));
    assert_eq!(writer.run_until_idle(), StepResult::Full);
    assert_eq!(writer.run_until_idle(), StepResult::Full);
    assert!(log.is_full() && engine.stats().out_of_space);
    assert_eq!(read_all(&log), entries(1, 1..5, 3000), "reads go on");
    assert_eq!(calls.all(), [(1, true)]);
    disk.set_full(false);
    assert!(matches!(writer.run_until_idle(), StepResult::Idle(_)));
    assert_eq!(calls.all(), [(1, true), (2, true), (3, true)]);
    assert!(!log.is_full());
    assert_eq!(
        read_after_crash(&disk, CrashKeeps::Nothing),
        entries(1, 1..5, 3000)
    );
}

#[test]
fn a_batch_is_written_again_when_its_sync_finds_the_disk_full() {
    let (disk, engine, mut writer) = open_new(1, small());
    let (log, calls) = (engine.group(1), Calls::default());
    write(&log, &mut writer, entries(1, 1..3, 3000));
    log.append(entries(1, 3..5, 3000), calls.note(1));
    disk.fail_sync(0, io::ErrorKind::StorageFull);
    assert_eq!(writer.run_until_idle(), StepResult::Full);
    writer.run_until_idle();
    assert_eq!(calls.all(), [(1, true)]);
    assert_eq!(
        read_after_crash(&disk, CrashKeeps::Nothing),
        entries(1, 1..5, 3000)
    );
}

#[test]
fn the_watermark_is_written_while_the_disk_is_full() {
    let config = small_with(|config| config.watermark_every = Duration::from_millis(20));
    let (disk, engine, mut writer) = open_new(1, config);
    let log = engine.group(1);
    for index in 1..4 {
        write(&log, &mut writer, entries(1, index..index + 1, 3000));
    }
    let before = engine.stats().watermarks;
    log.append(entries(1, 4..5, 3000), ignore());
    let limit = tokio::time::Instant::now() + Duration::from_secs(20);
    while engine.stats().watermarks == before {
        assert!(tokio::time::Instant::now() < limit);
        disk.fail_write(0, io::ErrorKind::StorageFull);
        assert_eq!(writer.run_until_idle(), StepResult::Full);
    }
    assert!(matches!(writer.run_until_idle(), StepResult::Idle(_)));
    assert_eq!(read_all(&log), entries(1, 1..5, 3000));
    // Without space for the watermark, the writer waits between its attempts.
    write(&log, &mut writer, entries(1, 5..6, 3000));
    log.save_vote(vote(2), ignore());
    disk.set_full(true);
    assert_eq!(writer.run_until_idle(), StepResult::Full);
    disk.set_full(false);
    writer.run_until_idle();
    disk.set_full(true);
    let began = tokio::time::Instant::now();
    while began.elapsed() < Duration::from_millis(60) {
        assert!(matches!(writer.step(), StepResult::Idle(_)));
    }
}

#[test]
fn the_thread_resumes_by_itself() {
    let disk = SimDisk::new(1);
    let config = small_with(|config| config.retry_every = Duration::from_millis(2));
    let (engine, _) = LogEngine::open(Arc::new(disk.clone()), config).unwrap();
    let (log, calls) = (engine.group(1), Calls::default());
    disk.set_full(true);
    log.append(entries(1, 1..3, 3000), calls.note(1));
    let limit = tokio::time::Instant::now() + Duration::from_secs(20);
    while engine.stats().full < 3 {
        assert!(tokio::time::Instant::now() < limit);
        std::thread::yield_now();
    }
    disk.set_full(false);
    assert_eq!(calls.wait(1), [(1, true)]);
    assert!(!engine.is_full());
}

#[test]
fn the_spare_segment_is_used_while_the_disk_is_full() {
    let (disk, engine, mut writer) = open_new(1, small());
    let (log, calls) = (engine.group(1), Calls::default());
    write(&log, &mut writer, entries(1, 0..2, 3000));
    disk.set_capacity(Some(0));
    let mut next = 2;
    while !matches!(writer.run_until_idle(), StepResult::Full) {
        log.append(entries(1, next..next + 2, 3000), calls.note(next));
        next += 2;
        assert!(next < 200, "the disk is full");
    }
    assert!(next > 20, "the spare segment was filled first");
    assert!(log.is_full());
    let acknowledged = calls.all().len();
    log.purge(id(1, 15));
    assert!(
        matches!(writer.run_until_idle(), StepResult::Idle(_)),
        "a purge frees space in existing files"
    );
    assert_eq!(calls.all().len(), acknowledged + 1);
    let before = read_all(&log);
    assert_eq!(read_after_crash(&disk, CrashKeeps::Nothing), before);
}

#[test]
fn a_log_at_its_limit_of_segments_waits_for_a_purge() {
    let config = small_with(|config| config.max_segments = 4);
    let (disk, engine, mut writer) = open_new(1, config);
    let (slow, log, calls) = (engine.group(1), engine.group(2), Calls::default());
    slow.append(entries(1, 1..2, 100), ignore());
    let mut next = 0;
    while writer.run_until_idle() != StepResult::Full {
        log.append(entries(1, next..next + 2, 3000), calls.note(next));
        next += 2;
        assert!(next < 100);
    }
    assert!(engine.is_full());
    assert_eq!(engine.oldest_segment_groups(), [1, 2]);
    log.purge(id(1, next - 6));
    assert_eq!(
        writer.run_until_idle(),
        StepResult::Full,
        "the slow group still needs the oldest"
    );
    slow.purge(id(1, 1));
    assert!(matches!(writer.run_until_idle(), StepResult::Idle(_)));
    assert_eq!(calls.all().len() as u64, next / 2);
    assert!(!engine.is_full());
    let disk = disk.crash(CrashKeeps::Nothing);
    let (engine, _writer, _) = open(&disk, small());
    assert!(read_all(&engine.group(2)).ends_with(&entries(1, next - 2..next, 3000)));
}

/// Fills the log to its limit with another group, which then purges all that is written of it.
fn fill(engine: &LogEngine, writer: &mut ManualWriter) {
    let log = engine.group(2);
    let mut next = 0;
    while writer.run_until_idle() != StepResult::Full {
        log.append(entries(1, next..next + 1, 3000), ignore());
        next += 1;
        assert!(next < 100);
    }
    log.purge(id(1, next - 2));
    assert_eq!(writer.run_until_idle(), StepResult::Full);
}

/// A leader applies entries that its followers have committed, although its own log has no space for them.
#[test]
fn a_purge_beyond_the_written_entries_frees_a_full_log() {
    let config = small_with(|config| config.max_segments = 4);
    let (disk, engine, mut writer) = open_new(1, config);
    let (log, calls) = (engine.group(1), Calls::default());
    log.append(entries(1, 1..3, 100), ignore());
    fill(&engine, &mut writer);
    log.append(entries(1, 3..6, 100), calls.note(1));
    log.purge(id(1, 4));
    assert!(matches!(writer.run_until_idle(), StepResult::Idle(_)));
    assert_eq!(calls.all(), [(1, true)]);
    assert_eq!(
        read_after_crash(&disk, CrashKeeps::Nothing),
        entries(1, 5..6, 100)
    );
}

#[test]
fn a_purge_in_a_full_log_does_not_overtake_a_truncation() {
    let config = small_with(|config| config.max_segments = 4);
    let (disk, engine, mut writer) = open_new(1, config);
    let log = engine.group(1);
    log.append(entries(1, 1..31, 3000), ignore());
    fill(&engine, &mut writer);
    log.truncate_after(Some(27), ignore());
    log.append(entries(2, 28..31, 100), ignore());
    log.purge(id(2, 29));
    assert!(matches!(writer.run_until_idle(), StepResult::Idle(_)));
    assert_eq!(
        read_after_crash(&disk, CrashKeeps::Nothing),
        entries(2, 30..31, 100)
    );
}

#[test]
fn entries_that_a_nearly_full_log_admits_never_wait() {
    let config = small_with(|config| config.max_segments = 3);
    let (_disk, engine, mut writer) = open_new(1, config);
    let (log, other, calls) = (engine.group(1), engine.group(2), Calls::default());
    let mut next = 0;
    loop {
        // Two appends are in progress at a time.
        let Some(first) = log.admit(3000) else { break };
        log.append(entries(1, next..next + 1, 3000), ignore());
        next += 1;
        let second = log.admit(3000);
        if second.is_some() {
            log.append(entries(1, next..next + 1, 3000), ignore());
            next += 1;
        }
        assert!(
            matches!(writer.run_until_idle(), StepResult::Idle(_)),
            "space was reserved"
        );
        drop((first, second));
        assert!(next < 100, "the log is full");
    }
    assert!(next > 10, "it was filled: {next}");
    assert!(log.is_out_of_space() && other.admit(3000).is_none());
    // There is space for what Raft itself needs.
    other.save_vote(vote(1), calls.note(1));
    other.append(entries(1, 0..1, 10), calls.note(2));
    log.truncate_after(Some(next - 2), calls.note(3));
    assert!(matches!(writer.run_until_idle(), StepResult::Idle(_)));
    assert_eq!(calls.all(), [(1, true), (2, true), (3, true)]);
    log.purge(id(1, next - 3));
    other.purge(id(1, 0));
    log.save_vote(vote(1), calls.note(4));
    assert!(matches!(writer.run_until_idle(), StepResult::Idle(_)));
    assert!(!log.is_out_of_space() && log.admit(3000).is_some());
}

#[test]
fn a_refused_admission_writes_the_waiting_purges() {
    let config = small_with(|config| config.max_segments = 4);
    let (_disk, engine, mut writer) = open_new(1, config);
    let log = engine.group(1);
    let mut next = 0;
    while log.admit(12_000).is_some() {
        log.append(entries(1, next..next + 1, 3000), ignore());
        next += 1;
        assert!(matches!(writer.run_until_idle(), StepResult::Idle(_)));
        assert!(next < 100, "the log is nearly full");
    }
    assert!(!log.is_out_of_space() && log.admit(100).is_some(), "nearly");
    let batches = || engine.stats().batches;
    let before = batches();
    log.purge(id(1, next - 1));
    assert!(matches!(writer.run_until_idle(), StepResult::Idle(_)));
    assert_eq!(batches(), before, "no caller needs the space yet");
    assert!(log.admit(12_000).is_none());
    assert!(matches!(writer.run_until_idle(), StepResult::Idle(_)));
    assert!(log.admit(12_000).is_some(), "nothing else was written");
}

#[test]
fn reserved_space_counts_until_the_admission_is_dropped() {
    let config = small_with(|config| config.max_segments = 8);
    let (_disk, engine, _writer) = open_new(1, config);
    let log = engine.group(1);
    let admissions: Vec<_> = std::iter::from_fn(|| log.admit(4096)).take(1000).collect();
    assert!(
        (10..1000).contains(&admissions.len()),
        "{}",
        admissions.len()
    );
    assert!(engine.group(2).admit(4096).is_none(), "of all groups");
    drop(admissions);
    assert!(engine.group(2).admit(4096).is_some());
}

#[tokio::test]
async fn a_long_queue_is_reported_and_finally_rejects_appends() {
    let config = small_with(|config| config.queue_bytes = 20_000);
    let (_disk, engine, mut writer) = open_new(1, config);
    let (log, calls) = (engine.group(1), Calls::default());
    log.wait_for_queue().await.unwrap();
    for index in 0..10 {
        log.append(entries(1, index..index + 1, 10_000), calls.note(index));
    }
    assert!(log.is_full() && engine.is_full());
    assert_eq!(
        log.state().last.unwrap().index + 1,
        10 - calls.all().len() as u64
    );
    assert!(calls.all().iter().all(|(_, ok)| !ok) && !calls.all().is_empty());
    log.save_vote(vote(1), calls.note(99));
    let (ready, _) = tokio::join!(log.wait_for_queue(), async { writer.run_until_idle() });
    ready.unwrap();
    assert!(!log.is_full());
    assert!(calls.all().ends_with(&[(99, true)]));
}

#[test]
fn closing_on_a_full_disk_fails_waiting_operations() {
    let disk = SimDisk::new(1);
    let (engine, _) = LogEngine::open(Arc::new(disk.clone()), small()).unwrap();
    let calls = Calls::default();
    disk.set_full(true);
    let log = engine.group(1);
    log.append(entries(1, 1..3, 3000), calls.note(1));
    assert!(engine.close().is_err());
    assert_eq!(calls.all(), [(1, false)]);
}

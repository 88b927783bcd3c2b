//! `pspd serve`: prepares the process and its runtime, and runs a node in them.

use cli::ServeArgs;
use environment::config::{Config, Source};
use environment::exit::{Exit, OrProblem as _, Problem};
use environment::process;
use tokio::runtime::Builder;

use crate::{check, mistakes, scale, serve};

pub(crate) fn run(args: ServeArgs) -> Result<(), Problem> {
    if let Some(supervisor) = args.supervisor {
        process::end_with_parent(supervisor)
            .or_problem(Exit::Failed, || "cannot tie this process to its supervisor")?;
    }
    let mut settings = args.settings;
    settings.extend(args.role.map(|role| format!("cluster.role={role}")));
    let config = Config::load(&Source::of_process(args.config, settings))?;
    if args.check {
        return check::check(&config);
    }
    crate::telemetry::start(&config.log)?;
    if config.admin.require_key {
        mistakes::check_operator_key(&config)?;
    } else {
        tracing::warn!(
            "each client of the admin listener can add and remove nodes: set admin.require_key = true"
        );
    }
    for mistake in mistakes::find(&config) {
        tracing::warn!(mistake, "the configuration has a mistake");
    }
    process::raise_open_files().or_problem(
        Exit::Failed,
        || "cannot raise the limit of open files to the hard limit",
    )?;
    raft::blocking::use_blocking_threads();
    let threads = scale::worker_threads(&config);
    // One worker thread needs no queues between workers.
    let mut builder = match threads {
        1 => Builder::new_current_thread(),
        _ => Builder::new_multi_thread(),
    };
    let runtime = builder
        .worker_threads(threads)
        .max_blocking_threads(MAX_BLOCKING_THREADS)
        .thread_name("pspd-worker")
        .enable_all()
        .build()
        .or_problem(Exit::Failed, || "cannot start the runtime")?;
    let ended = runtime.block_on(serve::run(config));
    // Does not wait for threads that are still blocked in a system call.
    runtime.shutdown_timeout(std::time::Duration::from_millis(100));
    ended
}

/// Threads for blocking work (snapshots, file checks). Few, because it is rare and uses the one disk.
const MAX_BLOCKING_THREADS: usize = 8;

//! The format that the cluster writes, as far as this node knows, and the note in the node's folder about the format of
//! its data.
//!
//! The note names the newest format that any log entry in the folder may have, and the program that wrote it. It is on
//! disk before the entry is. So an older program that is started on the folder can say which program it needs, and does
//! not take the data for damaged. For a format that is not released, the note also names its draft, which only programs
//! of the same draft read.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::Duration;

use bytes::Bytes;
use model::format::Format;
use parking_lot::Mutex;
use storage::disk::Disk;
use tokio::time::Instant;

use crate::blocking::blocking;
use crate::error::StartError;
use crate::node_files;

/// The file with the note, in the folder of the small files.
const NOTE: &str = "format";
/// Begins the program in a note about entries that the node could not apply.
const LATER: &str = "later than ";
/// Stands between the program and the number of its draft.
const DRAFT: &str = ", draft ";
/// Pause after a failed attempt to write the note, so that a full disk does not delay each append.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// The version of this program.
pub(crate) const VERSION: &str = env!("CARGO_PKG_VERSION");

/// The note about the format of a folder's data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct FormatNote {
    /// The newest format that the data may have.
    pub(crate) format: Format,
    /// The version of the program that wrote it.
    pub(crate) program: String,
    /// The draft of the format, if that program was built before its release.
    pub(crate) draft: Option<u16>,
}

impl FormatNote {
    fn parse(text: &Bytes) -> Option<Self> {
        let text = std::str::from_utf8(text).ok()?;
        let (format, program) = text.trim_end().split_once(' ')?;
        let (program, draft) = match program.split_once(DRAFT) {
            Some((program, draft)) => (program, Some(draft.parse().ok()?)),
            None => (program, None),
        };
        Some(Self {
            format: Format(format.parse().ok()?),
            program: program.to_owned(),
            draft,
        })
    }

    /// Whether the format has changed between the program that wrote the data and this one.
    pub(crate) fn is_of_other_draft(&self) -> bool {
        // An older program that only received entries does not know their draft.
        !self.program.starts_with(LATER) && self.draft != self.format.draft()
    }
}

/// Reads the note. Returns `None` while all data has the oldest format. Blocks.
pub(crate) fn read_note(own: &dyn Disk) -> Option<FormatNote> {
    let read = node_files::read(own, NOTE);
    // A damaged note must not stop a node. Other damage is found in the files that matter.
    let read = read.inspect_err(
        |error| tracing::warn!(%error, "cannot read the note about the data's format"),
    );
    FormatNote::parse(&read.ok()??)
}

/// Refuses a folder that may have data of a newer format than this program reads, or of another draft.
pub(crate) fn refuse_unreadable(own: &dyn Disk, newest: Format) -> Result<(), StartError> {
    let describe = |format: Format, draft: Option<u16>| match draft {
        Some(draft) => format!("draft {draft} of format {format}"),
        None => format!("the released format {format}"),
    };
    match read_note(own) {
        Some(written) if written.format > newest => Err(StartError::NewerFormat {
            program: written.program,
            format: written.format,
            own: VERSION,
            oldest: Format::OLDEST,
            newest,
        }),
        Some(written) if written.is_of_other_draft() => Err(StartError::OtherDraft {
            written: describe(written.format, written.draft),
            own: describe(written.format, written.format.draft()),
            program: written.program,
        }),
        _ => Ok(()),
    }
}

/// The cluster's format, and the note in the node's folder.
#[derive(Debug)]
pub(crate) struct ClusterFormat {
    /// The disk of the node's small files.
    own: Arc<dyn Disk>,
    /// The meta group's format, as applied from its log.
    applied: AtomicU16,
    /// The format that this node proposes while it raises the cluster's format. Zero at other times.
    proposed: AtomicU16,
    /// The format that the note names.
    noted: AtomicU16,
    /// When writing the note last failed. Locked while the note is written.
    failed: Mutex<Option<Instant>>,
}

impl ClusterFormat {
    /// Reads the note. Blocks.
    pub(crate) fn open(own: Arc<dyn Disk>) -> Self {
        let noted = read_note(&*own).map_or(Format::OLDEST.0, |note| {
            // An older program's note about a draft is written again, with the draft's number.
            let lacks_draft = note.draft != note.format.draft();
            note.format.0.saturating_sub(u16::from(lacks_draft))
        });
        Self {
            own,
            applied: AtomicU16::new(Format::OLDEST.0),
            proposed: AtomicU16::new(0),
            noted: AtomicU16::new(noted),
            failed: Mutex::new(None),
        }
    }

    /// The format in which this node proposes entries of the meta group.
    pub(crate) fn proposed(&self) -> Format {
        let applied = self.applied.load(Ordering::Acquire);
        Format(applied.max(self.proposed.load(Ordering::Acquire)))
    }

    /// The format that the cluster is known to write.
    pub(crate) fn applied(&self) -> Format {
        Format(self.applied.load(Ordering::Acquire))
    }

    /// Records that the meta group's state, and thus the cluster, has this format.
    pub(crate) fn learn(&self, format: Format) {
        self.applied.fetch_max(format.0, Ordering::AcqRel);
    }

    /// Proposes entries of the meta group in this format until the guard is dropped.
    pub(crate) fn propose(&self, format: Format) -> ProposalGuard<'_> {
        self.proposed.store(format.0, Ordering::Release);
        ProposalGuard(self)
    }

    /// Writes the note before the folder gets entries of this format. A failure is only logged, and the next entries
    /// try again: the note is not worth stopping a node.
    pub(crate) async fn note(self: &Arc<Self>, format: Format) {
        if self.is_noted(format) {
            return;
        }
        let own = Arc::clone(self);
        match blocking(move || own.write(format)).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::warn!(%error, "cannot write the format note"),
            Err(error) => tracing::warn!(%error, "writing the format note panicked"),
        }
    }

    fn is_noted(&self, format: Format) -> bool {
        format.0 <= self.noted.load(Ordering::Acquire)
    }

    fn write(&self, format: Format) -> io::Result<()> {
        let mut failed = self.failed.lock();
        if self.is_noted(format) || failed.is_some_and(|at| at.elapsed() < RETRY_INTERVAL) {
            return Ok(());
        }
        // A leader with a newer program may send entries that this program cannot apply.
        let program = match format.draft() {
            Some(draft) => format!("{VERSION}{DRAFT}{draft}"),
            None if format <= Format::NEWEST => VERSION.to_owned(),
            None => format!("{LATER}{VERSION}"),
        };
        let text = format!("{format} {program}\n");
        *failed = Some(Instant::now());
        node_files::write(&*self.own, NOTE, text.as_bytes())?;
        *failed = None;
        self.noted.store(format.0, Ordering::Release);
        Ok(())
    }
}

/// The guard of [`ClusterFormat::propose`].
pub(crate) struct ProposalGuard<'a>(&'a ClusterFormat);

impl Drop for ProposalGuard<'_> {
    fn drop(&mut self) {
        self.0.proposed.store(0, Ordering::Release);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use storage::disk::{CrashKeeps, SimDisk};

    #[tokio::test]
    async fn the_note_survives_a_power_cut_and_its_format_never_falls() {
        let disk = SimDisk::new(1);
        let format = Arc::new(ClusterFormat::open(Arc::new(disk.clone())));
        assert_eq!(read_note(&disk), None);
        let later = Format(Format::NEWEST.0 + 1);
        format.note(later).await;
        format.note(Format::NEWEST).await;
        let expected = FormatNote {
            format: later,
            program: format!("later than {VERSION}"),
            draft: None,
        };
        assert_eq!(read_note(&disk.crash(CrashKeeps::Nothing)), Some(expected));
    }

    #[tokio::test]
    async fn a_folder_of_another_draft_is_refused_in_words() {
        let (disk, newest) = (SimDisk::new(5), Format::NEWEST);
        let opens = |note: String| {
            node_files::write(&disk, NOTE, note.as_bytes()).unwrap();
            refuse_unreadable(&disk, newest).map_err(|error| error.to_string())
        };
        let refused = opens(format!("{newest} 0.10.0, draft 0")).unwrap_err();
        assert!(
            refused.contains(&format!("pspd 0.10.0 in draft 0 of format {newest}")),
            "{refused}"
        );
        assert!(opens("14 0.9.0, draft 3".to_owned()).is_err());
        assert_eq!(
            opens(format!("{newest} 0.10.0")).is_ok(),
            newest.draft().is_none()
        );
        assert!(opens("15 0.10.0, draft 12".to_owned()).is_err());
        assert_eq!(opens("15 0.10.0, draft 13".to_owned()), Ok(()));
        assert_eq!(opens("14 0.9.0".to_owned()), Ok(()));
        assert_eq!(opens(format!("{newest} later than 0.9.0")), Ok(()));
        let format = Arc::new(ClusterFormat::open(Arc::new(disk.clone())));
        format.note(newest).await;
        assert_eq!(read_note(&disk).unwrap().draft, newest.draft());
        assert!(refuse_unreadable(&disk, newest).is_ok());
    }

    #[test]
    fn a_damaged_note_is_ignored() {
        let disk = SimDisk::new(2);
        node_files::write(&disk, NOTE, b"8 0.9.0").unwrap();
        assert_eq!(read_note(&disk).unwrap().program, "0.9.0");
        disk.flip_bits(NOTE, 33, 1).unwrap();
        assert_eq!(read_note(&disk), None);
    }

    #[test]
    fn only_the_meta_group_proposes_a_format_before_the_cluster_writes_it() {
        use crate::proposer::{GroupKind as _, MetaKind, ShardKind};
        let format = ClusterFormat::open(Arc::new(SimDisk::new(4)));
        let _proposing = format.propose(Format::NEWEST);
        assert_eq!(MetaKind::format(&format), Format::NEWEST);
        assert_eq!(ShardKind::format(&format), Format::OLDEST);
    }

    #[test]
    fn a_format_is_proposed_only_while_it_is_raised() {
        let format = ClusterFormat::open(Arc::new(SimDisk::new(3)));
        let proposing = format.propose(Format::NEWEST);
        assert_eq!(
            (format.proposed(), format.applied()),
            (Format::NEWEST, Format::OLDEST)
        );
        drop(proposing);
        assert_eq!(format.proposed(), Format::OLDEST);
        format.learn(Format::NEWEST);
        assert_eq!(format.proposed(), Format::NEWEST);
    }
}

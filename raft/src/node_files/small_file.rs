//! Reads and replaces a small file. It has a checksum, and is replaced as a whole: written aside, synced, renamed.

use std::io;

use bincode::Decode;
use bytes::Bytes;
use model::codec;
use storage::disk::Disk;

/// The length of the checksum at the beginning of each file, in bytes.
const CHECKSUM: usize = 32;

/// Reads a file that [`write()`] has written; `None` if there is none.
pub(crate) fn read(disk: &dyn Disk, name: &str) -> io::Result<Option<Bytes>> {
    let file = match disk.open(name) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error),
    };
    let length = usize::try_from(file.size()?).map_err(|_large| damaged(name))?;
    let mut bytes = vec![0; length];
    if file.read_at(&mut bytes, 0)? != length {
        return Err(damaged(name));
    }
    let Some((sum, body)) = bytes.split_at_checked(CHECKSUM) else {
        return Err(damaged(name));
    };
    if blake3::hash(body).as_bytes() != sum {
        return Err(damaged(name));
    }
    Ok(Some(Bytes::from(bytes).slice(CHECKSUM..)))
}

/// Replaces a small file as a whole, durably.
pub(crate) fn write(disk: &dyn Disk, name: &str, body: &[u8]) -> io::Result<()> {
    let aside = format!("{name}.new");
    match disk.remove(&aside) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        Ok(()) | Err(_) => {}
    }
    let file = disk.create(&aside)?;
    let mut bytes = blake3::hash(body).as_bytes().to_vec();
    bytes.extend_from_slice(body);
    file.write_at(&bytes, 0)?;
    file.sync_data()?;
    disk.rename(&aside, name)?;
    disk.sync_dir()
}

pub(super) fn decode<T: Decode<()>>(bytes: &[u8], name: &str) -> io::Result<T> {
    codec::decode(bytes).map_err(|error| {
        io::Error::new(
            io::ErrorKind::InvalidData,
            format!("the file {name} is damaged: {error}"),
        )
    })
}

/// Whether an error says that the content of a file is damaged.
pub(crate) fn is_damage(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::InvalidData
}

fn damaged(name: &str) -> io::Error {
    io::Error::new(
        io::ErrorKind::InvalidData,
        format!("the file {name} is missing or damaged"),
    )
}

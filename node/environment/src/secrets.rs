//! Secrets from files. They are read at the start, refused if other users may read them, and never printed.
//!
//! The master key encrypts the keys of all tenants: with it and a disk, all sessions can be read. The cluster secret
//! authenticates tokens and cursors. The API key authenticates clients.

use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, fchown};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;
use std::{fs, thread};

use rustix::process::{Pid, Signal, kill_process_group};
use secrecy::SecretString;
use zeroize::{Zeroize as _, Zeroizing};

/// How often the node checks the files of its TLS certificate and of the master keys for changes.
pub const RELOAD_INTERVAL: Duration = Duration::from_secs(10);

/// Time limit for the program that prints the master keys, and the interval at which its end is checked.
const PROGRAM_TIMEOUT: Duration = Duration::from_secs(30);
const PROGRAM_POLL: Duration = Duration::from_millis(20);
/// Upper bound of a secret file, in bytes. It keeps a wrong path from filling the memory.
const MAX_FILE_BYTES: u64 = 64 * 1024;
/// Shortest API key: 128 random bits as Base64 text.
const MIN_API_KEY_LENGTH: usize = 22;

/// 32 secret bytes. They are wiped from memory when dropped, and `Debug` does not show them.
#[derive(Clone)]
pub struct Key(Zeroizing<[u8; 32]>);

impl std::fmt::Debug for Key {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("***")
    }
}

impl Key {
    /// The bytes, for the code that uses them.
    #[must_use]
    pub fn expose(&self) -> &[u8; 32] {
        &self.0
    }
}

/// A secret that cannot be used. The error never contains it.
#[derive(Debug, thiserror::Error)]
pub enum SecretError {
    /// The file cannot be read or written, or the program cannot be started.
    #[error("secret file {}", path.display())]
    File {
        /// Path of the file or program.
        path: PathBuf,
        /// The error of the operating system.
        #[source]
        source: io::Error,
    },
    /// The program that prints the master keys failed or took too long. Another try may work.
    #[error("the program {} printed no key", path.display())]
    Program {
        /// Path of the program.
        path: PathBuf,
        /// How the program ended.
        #[source]
        source: io::Error,
    },
    /// Other users than the owner and the group may read the file, or other users than the owner may write it.
    #[error("secret file {} has mode {mode:04o}: only its owner and its group may read it, and only its owner may write it (0600, 0640 or 0440)", path.display())]
    TooOpen {
        /// Path of the file.
        path: PathBuf,
        /// Mode bits of the file.
        mode: u32,
    },
    /// The content has the wrong form.
    #[error("secret file {}: {what}", path.display())]
    Content {
        /// Path of the file.
        path: PathBuf,
        /// The form that the content must have.
        what: &'static str,
    },
}

impl SecretError {
    fn file(path: &Path, source: io::Error) -> Self {
        let path = path.to_owned();
        Self::File { path, source }
    }

    fn content(path: &Path, what: &'static str) -> Self {
        let path = path.to_owned();
        Self::Content { path, what }
    }
}

/// Reads 32 bytes from a file of 64 hexadecimal digits.
///
/// # Errors
/// See [`SecretError`].
pub fn read_key(path: &Path) -> Result<Key, SecretError> {
    let text = read_text(path)?;
    let mut bytes = Zeroizing::new([0; 32]);
    hex::decode_to_slice(text.trim(), bytes.as_mut_slice()).map_err(|_secret| {
        let what = "must hold 64 hexadecimal digits";
        SecretError::content(path, what)
    })?;
    Ok(Key(bytes))
}

/// Reads the master keys from a file. 64 hexadecimal digits alone are key 1. Several keys have a line each: the number,
/// then the digits.
///
/// # Errors
/// See [`SecretError`].
pub fn read_master_keys(path: &Path) -> Result<Vec<(u32, Key)>, SecretError> {
    parse_master_keys(path, &read_text(path)?)
}

/// Runs a program that prints the master keys in the same form, for example from a key store. It has 30 seconds.
///
/// # Errors
/// See [`SecretError`]. No error contains what the program printed.
pub fn run_master_key_command(program: &[String]) -> Result<Vec<(u32, Key)>, SecretError> {
    let (name, arguments) = program
        .split_first()
        .map_or(("", program), |(name, rest)| (&**name, rest));
    let path = Path::new(name);
    let failed = |source| SecretError::Program {
        path: path.to_owned(),
        source,
    };
    let not_begun = |source| SecretError::file(path, source);
    let mut child = Command::new(name)
        .args(arguments)
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .process_group(0)
        .spawn()
        .map_err(not_begun)?;
    let group = i32::try_from(child.id()).ok().and_then(Pid::from_raw);
    // Kills what the program has started, too, so that the pipe closes. The process group may be empty already.
    let end = || group.is_some_and(|group| kill_process_group(group, Signal::KILL).is_ok());
    // A list of keys fits into the buffer of the pipe, so the output is read only after the program has ended.
    for _ in 0..PROGRAM_TIMEOUT.as_millis() / PROGRAM_POLL.as_millis() {
        match child.try_wait().map_err(failed)? {
            None => thread::park_timeout(PROGRAM_POLL),
            Some(ended) if ended.success() => {
                end();
                let mut text = Zeroizing::new(String::new());
                let printed = child.stdout.take().map(|it| it.take(MAX_FILE_BYTES));
                let read = printed.map_or(Ok(0), |mut it| it.read_to_string(&mut text));
                read.map_err(failed)?;
                return parse_master_keys(path, &text);
            }
            Some(ended) => {
                end();
                return Err(failed(io::Error::other(format!("it ended with {ended}"))));
            }
        }
    }
    end();
    child.wait().map_err(failed)?;
    Err(failed(io::ErrorKind::TimedOut.into()))
}

fn parse_master_keys(path: &Path, text: &str) -> Result<Vec<(u32, Key)>, SecretError> {
    let wrong = || SecretError::Content {
        path: path.to_owned(),
        what: "must hold 64 hexadecimal digits, or lines of a number and 64 such digits, each number once",
    };
    let mut keys: Vec<(u32, Key)> = Vec::new();
    for line in text.lines().map(str::trim).filter(|line| !line.is_empty()) {
        let (number, digits) = line.split_once(' ').unwrap_or(("1", line));
        let number: u32 = number.parse().map_err(|_secret| wrong())?;
        let mut bytes = Zeroizing::new([0; 32]);
        let decoded = hex::decode_to_slice(digits.trim(), bytes.as_mut_slice());
        decoded.map_err(|_secret| wrong())?;
        if number == 0 || keys.iter().any(|(known, _)| *known == number) {
            return Err(wrong());
        }
        keys.push((number, Key(bytes)));
    }
    keys.sort_by_key(|(number, _)| *number);
    match keys.is_empty() {
        true => Err(wrong()),
        false => Ok(keys),
    }
}

/// Adds a new random master key to a file of master keys, and returns its number.
///
/// # Errors
/// See [`SecretError`].
pub fn add_master_key(path: &Path) -> Result<u32, SecretError> {
    let mut keys = read_master_keys(path)?;
    let number = keys.last().map_or(1, |(last, _)| last.saturating_add(1));
    keys.push((number, Key(Zeroizing::new(rand::random()))));
    let mut text = Zeroizing::new(String::new());
    for (number, key) in &keys {
        let digits = Zeroizing::new(hex::encode(key.expose()));
        text.push_str(&number.to_string());
        text.push(' ');
        text.push_str(&digits);
        text.push('\n');
    }
    write_private(path, text.as_bytes()).map_err(|source| SecretError::file(path, source))?;
    Ok(number)
}

/// Reads an API key: at least 22 letters, digits, hyphens, underscores or dots. None of them needs quoting in a header
/// or a path.
///
/// # Errors
/// See [`SecretError`].
pub fn read_api_key(path: &Path) -> Result<SecretString, SecretError> {
    let text = read_text(path)?;
    let key = text.trim();
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.');
    if key.len() < MIN_API_KEY_LENGTH || !key.bytes().all(plain) {
        let what = "must hold one key of at least 22 letters, digits, hyphens, underscores or dots";
        return Err(SecretError::content(path, what));
    }
    Ok(SecretString::from(key.to_owned()))
}

/// Reads a text that other code parses, such as a join token.
///
/// # Errors
/// See [`SecretError`].
pub fn read_token(path: &Path) -> Result<Zeroizing<String>, SecretError> {
    read_text(path)
}

fn read_text(path: &Path) -> Result<Zeroizing<String>, SecretError> {
    let failed = |source| SecretError::file(path, source);
    let file = fs::File::open(path).map_err(failed)?;
    let mode = file.metadata().map_err(failed)?.mode() & 0o7777;
    // Kubernetes mounts secrets with mode 0440.
    if mode & 0o037 != 0 {
        return Err(SecretError::TooOpen {
            path: path.to_owned(),
            mode,
        });
    }
    let mut text = Zeroizing::new(String::new());
    file.take(MAX_FILE_BYTES)
        .read_to_string(&mut text)
        .map_err(failed)?;
    Ok(text)
}

/// Creates a file with 32 random bytes as hexadecimal digits and mode 0600. An existing file stays.
///
/// # Errors
/// The file cannot be written.
pub fn make_key(path: &Path) -> Result<(), SecretError> {
    make(path, |bytes| hex::encode(bytes))
}

/// Creates a file with a new API key and mode 0600. An existing file stays. The prefix `psp_` lets secret scanners
/// recognize the key.
///
/// # Errors
/// The file cannot be written.
pub fn make_api_key(path: &Path) -> Result<(), SecretError> {
    make(path, |bytes| format!("psp_{}", hex::encode(&bytes[..20])))
}

/// Creates a file with a text made of 32 random bytes, unless the file exists.
fn make(path: &Path, text: impl FnOnce(&[u8; 32]) -> String) -> Result<(), SecretError> {
    if path.exists() {
        return Ok(());
    }
    let mut bytes: [u8; 32] = rand::random();
    let text = Zeroizing::new(text(&bytes));
    bytes.zeroize();
    write_private(path, text.as_bytes()).map_err(|source| SecretError::file(path, source))
}

/// Replaces a file in one step and syncs it. The new file has mode 0600 and the owner of the old one.
pub fn write_private(path: &Path, bytes: &[u8]) -> io::Result<()> {
    // The parent of a bare file name is empty, which is no path that can be opened.
    let folder = path.parent().filter(|it| !it.as_os_str().is_empty());
    let folder = folder.unwrap_or_else(|| Path::new("."));
    // Opened first, so that a folder that cannot be synced is an error before the file has changed.
    let opened = fs::File::open(folder)?;
    let name = path
        .file_name()
        .ok_or_else(|| io::Error::other("no file name"))?;
    let mut beside = std::ffi::OsString::from(".");
    beside.push(name);
    beside.push(".new");
    let beside = folder.join(beside);
    // A file or link that is there already would keep its mode and owner. If it stays, the next step fails.
    drop(fs::remove_file(&beside));
    let mut file = fs::OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(&beside)?;
    // An administrator may add a key as root to a file that the node reads as another user.
    if let Ok(before) = fs::metadata(path) {
        let new = file.metadata()?;
        if (before.uid(), before.gid()) != (new.uid(), new.gid()) {
            fchown(&file, Some(before.uid()), Some(before.gid()))?;
        }
    }
    file.write_all(bytes)?;
    file.sync_all()?;
    fs::rename(&beside, path)?;
    opened.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt as _;

    #[test]
    fn a_created_key_can_be_read_and_is_not_replaced() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("master-key");
        make_key(&path).unwrap();
        let first = read_key(&path).unwrap();
        make_key(&path).unwrap();
        assert_eq!(first.expose(), read_key(&path).unwrap().expose());
        assert_eq!(format!("{first:?}"), "***");
    }

    #[test]
    fn a_new_master_key_is_added_and_older_ones_stay() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("master-key");
        make_key(&path).unwrap();
        let first = read_key(&path).unwrap();
        assert_eq!(add_master_key(&path).unwrap(), 2);
        assert_eq!(add_master_key(&path).unwrap(), 3);
        let keys = read_master_keys(&path).unwrap();
        let numbers: Vec<u32> = keys.iter().map(|(number, _)| *number).collect();
        assert_eq!(numbers, [1, 2, 3]);
        assert_eq!(keys[0].1.expose(), first.expose());
        assert_ne!(keys[1].1.expose(), keys[2].1.expose());
        let digits = "0".repeat(64);
        for wrong in [
            "",
            "1",
            "x",
            &format!("0 {digits}"),
            &format!("1 {digits}\n1 {digits}"),
        ] {
            write_private(&path, wrong.as_bytes()).unwrap();
            assert!(read_master_keys(&path).is_err(), "{wrong}");
        }
    }

    #[test]
    fn a_program_may_print_the_master_keys_and_its_errors_show_no_output() {
        let say = |text: &str| ["sh", "-c", text].map(str::to_owned);
        let digits = "ab".repeat(32);
        let keys = run_master_key_command(&say(&format!("echo 3 {digits}"))).unwrap();
        assert_eq!((keys[0].0, keys[0].1.expose()), (3, &[0xAB; 32]));
        // A process that the program leaves behind does not delay the result.
        let left = run_master_key_command(&say(&format!("sleep 300 & echo {digits}"))).unwrap();
        assert_eq!(left.len(), 1);
        for wrong in ["echo hunter2", "exit 1", ""] {
            let error = run_master_key_command(&say(wrong)).unwrap_err();
            assert!(!format!("{error} {error:?}").contains("hunter2"));
        }
        // This error is temporary: another start may work.
        let error = run_master_key_command(&say("exit 1")).unwrap_err();
        assert!(matches!(error, SecretError::Program { .. }), "{error}");
        assert!(run_master_key_command(&["there-is-no-such-program".to_owned()]).is_err());
    }

    #[test]
    fn a_file_that_others_may_read_is_refused() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("api-key");
        make_api_key(&path).unwrap();
        read_api_key(&path).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o440)).unwrap();
        read_api_key(&path).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o644)).unwrap();
        assert!(matches!(
            read_api_key(&path),
            Err(SecretError::TooOpen { .. })
        ));
    }

    #[test]
    fn an_error_never_shows_the_content() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("api-key");
        write_private(&path, b"hunter2 hunter2").unwrap();
        let error = read_api_key(&path).unwrap_err();
        assert!(!format!("{error} {error:?}").contains("hunter2"));
        let error = read_key(&path).unwrap_err();
        assert!(!format!("{error} {error:?}").contains("hunter2"));
    }
}

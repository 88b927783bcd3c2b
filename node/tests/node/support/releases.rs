//! The folders of `node/tests/released`, in the order of its file `commits`.

use std::fs;
use std::path::{Path, PathBuf};

/// The folder of all releases.
pub(crate) fn folder() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/released")
}

/// The folder of each release, from the oldest to the newest.
pub(crate) fn all() -> Vec<PathBuf> {
    let commits = fs::read_to_string(folder().join("commits")).unwrap();
    let entries = fs::read_dir(folder()).unwrap();
    let mut folders: Vec<_> = entries.map(|entry| entry.unwrap().path()).collect();
    folders.retain(|path| path.is_dir());
    folders.sort_by_key(|path| {
        let name = path.file_name().unwrap().to_str().unwrap();
        let line = commits.lines().position(|commit| commit.starts_with(name));
        line.unwrap_or_else(|| panic!("add {name} to node/tests/released/commits"))
    });
    assert_eq!(folders.len(), commits.lines().count(), "each has a folder");
    folders
}

/// The folder and the program of the release that is being recorded: the variables `RELEASE` and `PSPD`.
pub(crate) fn to_record() -> (PathBuf, PathBuf) {
    let given = |name| kit::variable::<PathBuf>(name).expect("RELEASE and PSPD are set");
    (folder().join(given("RELEASE")), given("PSPD"))
}

/// Makes three tests of each async function that takes the folder of a release: `oldest`, `newest` and `between`. Only
/// `make test-releases` runs the last one.
macro_rules! for_each_release {
    ($($test:ident),+ $(,)?) => {
        $(mod $test {
            use $crate::support::releases::all;

            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn oldest() {
                super::$test(&all()[0]).await;
            }

            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn newest() {
                super::$test(all().last().unwrap()).await;
            }

            #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
            async fn between() {
                let releases = all();
                for release in &releases[1..releases.len() - 1] {
                    super::$test(release).await;
                }
            }
        })+
    };
}
pub(crate) use for_each_release;

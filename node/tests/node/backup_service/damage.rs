//! Each kind of file is removed, cut, or gets a flipped bit.

use std::collections::BTreeMap;
use std::fs;

use super::{Place, Site, files};

#[tokio::test]
#[ignore = "a drill for each damage: make backups"]
async fn verify_fails_exactly_when_a_restore_is_not_whole() {
    let place = Place::folder();
    let site = Site::start(&place).await;
    site.cluster
        .run("tenant make bank --plan payg --regions local --title Bank");
    for number in 0..20 {
        site.save(&format!("login-{number}"), "kept").await;
    }
    let set = site.back_up();
    let mut all = files(place.folder.path());
    all.sort_by_key(|file| file.metadata().unwrap().len());
    let kinds: BTreeMap<_, _> = all
        .iter()
        .map(|file| {
            (
                file.strip_prefix(&place.folder)
                    .unwrap()
                    .to_string_lossy()
                    .replace(char::is_numeric, ""),
                file,
            )
        })
        .collect();
    assert_eq!(kinds.len(), 13, "{kinds:?}");
    for (kind, file) in kinds {
        let intact = fs::read(file).unwrap();
        let (mut flipped, middle) = (intact.clone(), intact.len() / 2);
        flipped
            .iter_mut()
            .skip(middle)
            .take(1)
            .for_each(|byte| *byte ^= 1);
        let is_spare = ["keys", "sums", "owner", "lock"]
            .iter()
            .any(|start| kind.starts_with(start));
        for content in [None, Some(&intact[..middle]), Some(&flipped)] {
            content
                .map_or_else(|| fs::remove_file(file), |bytes| fs::write(file, bytes))
                .unwrap();
            for (line, count) in [
                ("verify", "opened"),
                ("verify --offline", "notOpened"),
                (&site.drill(""), "same"),
            ] {
                let (code, printed, said) = site.outcome(&format!("{line} --set {set}"));
                assert_eq!(code == 0, is_spare, "{kind}, {line}: {said}");
                assert!(code != 0 || printed[count] == 20, "{kind}: {printed}");
            }
        }
        fs::write(file, intact).unwrap();
    }
}

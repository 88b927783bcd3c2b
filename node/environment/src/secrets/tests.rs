//! Tests of the files and programs that secrets come from.

use super::*;
use std::os::unix::fs::PermissionsExt as _;

#[test]
fn a_created_key_can_be_read_and_is_not_replaced() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("master-key");
    make_key(&path).unwrap();
    let first = read_cluster_secrets(&path).unwrap().remove(0);
    make_key(&path).unwrap();
    assert_eq!(
        first.expose(),
        read_cluster_secrets(&path).unwrap().remove(0).expose()
    );
    assert_eq!(format!("{first:?}"), "***");
}

#[test]
fn a_new_master_key_is_added_and_older_ones_stay() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("master-key");
    make_key(&path).unwrap();
    let first = read_cluster_secrets(&path).unwrap().remove(0);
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
    let error = read_cluster_secrets(&path).unwrap_err();
    assert!(!format!("{error} {error:?}").contains("hunter2"));
}

#[test]
fn the_error_of_a_program_has_its_cause_but_no_secret() {
    let key = "ab".repeat(32);
    let script = format!(
        "yes | head -c 200000 >&2; set -x; echo Vault is sealed: password hunter {key} >&2; exit 2"
    );
    let error = run_master_key_command(&["sh".into(), "-c".into(), script]).unwrap_err();
    let text = crate::exit::chain(&error);
    assert!(
        text.ends_with("exit status: 2, and its error output has the words `sealed`"),
        "{text}"
    );
}

#[test]
fn tokens_in_base64_and_files_from_windows_are_taken() {
    use secrecy::ExposeSecret as _;
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("secret");
    let write =
        |text: &str| write_private(&path, format!("\u{feff}{text}\r\n\r\n").as_bytes()).unwrap();
    write("a+b/c==");
    assert_eq!(read_bearer_token(&path).unwrap().expose_secret(), "a+b/c==");
    write("Bearer abc");
    assert!(read_bearer_token(&path).is_err());
    write(&format!("{}\r\n{}", "AB".repeat(32), "cd".repeat(32)));
    assert_eq!(read_operator_keys(&path).unwrap().len(), 2);
    assert_eq!(add_cluster_secret(&path).unwrap(), 3);
    assert_eq!(
        read_cluster_secrets(&path).unwrap()[0].expose(),
        &[0xAB; 32]
    );
}

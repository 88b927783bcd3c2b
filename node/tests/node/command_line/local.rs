//! What needs no cluster: help, completions, profiles and wrong arguments.

use super::user::User;

const KEY: &str = "psp_0123456789abcdef0123456789";

#[test]
fn help_is_wrapped_to_a_terminal_and_not_for_a_program() {
    let user = User::new();
    let wrapped = user.at_terminal("session save --help");
    let widths = wrapped.lines().filter(|line| !line.contains('\u{1b}'));
    assert!(widths.map(str::len).all(|width| width <= 60), "{wrapped}");
    let plain = user.text("session save --help");
    assert!(plain.lines().any(|line| line.len() > 100), "{plain}");
    assert!(
        plain.contains("Examples:\n  pspd session save github"),
        "{plain}"
    );
}

#[test]
fn each_shell_gets_completions() {
    for shell in ["bash", "zsh", "fish", "elvish", "powershell"] {
        let script = User::new().text(&format!("completions {shell}"));
        assert!(!script.contains("internal-api-key"), "{shell}");
        assert!(
            script.contains("watch") && script.contains("if-absent"),
            "{shell}"
        );
    }
}

#[test]
fn wrong_arguments_end_with_2_before_a_server_is_asked() {
    let user = User::new().with("PSP_API_KEY", KEY);
    user.write("state.json", "{}");
    for (line, cause) in [
        ("session save a/b state.json", "1 to 128"),
        ("session save shop missing.json", "missing.json"),
        ("session get shop.example", "begins with @"),
        (
            "session get @shop --url https://a.example/",
            "cookie-header",
        ),
        ("session get @shop --format cookie-header", "--url"),
        (
            "session load shop --format netscape -o json",
            "leave out -o",
        ),
        ("session put state.json --if-match 1.1", "--id"),
        ("session ls --timeout soon", "500ms"),
        ("key revoke", "ID"),
    ] {
        let said = user.ends(&format!("{line} --endpoint http://127.0.0.1:0"), 2);
        assert!(said.contains(cause), "{line}: {said}");
    }
    user.complains("session ls --endpoint localhost:0", 2, "http://");
}

#[test]
fn profiles_are_set_chosen_and_removed_and_hold_no_key() {
    let user = User::new();
    user.write("key", KEY);
    user.text("profile set prod --endpoint https://psp.example.com --key-file key");
    user.text("profile set prod --admin http://admin.example.com");
    let listed = &user.json("profile use prod -o json")["profiles"][0];
    assert_eq!(listed["default"], true);
    assert_eq!(listed["endpoint"], "https://psp.example.com");
    assert_eq!(listed["admin"], "http://admin.example.com");
    let file = ".config/pspd/client.toml";
    assert!(
        !std::fs::read_to_string(user.path(file))
            .unwrap()
            .contains(KEY)
    );
    user.complains("profile use test", 6, "prod");
    user.ends("session ls --profile test", 3);
    assert_eq!(
        user.json("profile rm prod -o json")["profiles"],
        serde_json::json!([])
    );
    // No default is left behind.
    user.complains("session ls", 2, "no API key");
    user.write(file, format!("[profiles.prod]\nkey = \"{KEY}\"\n"));
    let said = user.ends("session ls", 3);
    assert!(said.contains("line 2") && !said.contains(KEY), "{said}");
}

#[test]
fn the_key_of_the_default_profile_goes_to_no_other_cluster() {
    let user = User::new();
    user.write("key", KEY);
    user.text("profile set prod --endpoint http://127.0.0.1:0 --key-file key");
    user.text("profile use prod");
    user.complains("session ls --endpoint http://127.0.0.1:0", 2, "no API key");
}

#[test]
fn a_named_folder_is_not_overruled_by_a_profile_in_a_variable() {
    let user = User::new().with("PSP_PROFILE", "prod");
    user.write("key", KEY);
    user.text("profile set prod --endpoint http://127.0.0.1:0 --key-file key");
    user.complains("session ls --data elsewhere", 2, "no API key");
}

#[test]
fn a_wrong_setting_of_a_local_cluster_is_named() {
    let ports = kit::Ports::reserve();
    let line = format!(
        "dev --nodes 1 --port {} --data cluster --set storage.memory=1.75GiB",
        ports.first
    );
    let said = User::new().ends(&line, 1);
    assert!(said.contains("`1.75GiB` is not a size in whole"), "{said}");
}

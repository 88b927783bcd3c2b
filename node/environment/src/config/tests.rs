//! Which configurations are accepted or refused, and which source wins.

use std::path::PathBuf;

use model::limits::DEFAULT_SHARDS;

use super::*;
use crate::exit::chain;

pub(super) const MINIMAL: &str = r#"
data = "data"
[listen]
http = "127.0.0.1:7300"
admin = "127.0.0.1:7400"
peer = "127.0.0.1:7500"
[cluster]
name = "test"
[secrets]
identity = "identity"
master_key = "/etc/pspd/master-key"
cluster_secret = "cluster-secret"
api_key = "api-key"
"#;

pub(super) fn source(text: &str) -> (tempfile::TempDir, Source) {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("pspd.toml");
    std::fs::write(&file, text).unwrap();
    (
        folder,
        Source {
            file,
            ..Source::default()
        },
    )
}

#[test]
fn a_minimal_file_gets_defaults_and_paths_relative_to_its_folder() {
    let (folder, source) = source(MINIMAL);
    let config = Config::load(&source).unwrap();
    assert_eq!(config.cluster.shards, DEFAULT_SHARDS);
    assert_eq!(config.data, folder.path().join("data"));
    assert_eq!(
        config.secrets.master_key,
        PathBuf::from("/etc/pspd/master-key")
    );
    assert_eq!(config.http_url(), "http://127.0.0.1:7300");
}

#[test]
fn arguments_win_over_variables_and_those_over_the_file() {
    let (_folder, mut source) = source(MINIMAL);
    source.variables = vec![
        ("PSPD_LISTEN__HTTP".into(), "127.0.0.1:1".into()),
        ("PSPD_WORKER_THREADS".into(), "7".into()),
        ("OTHER".into(), "x".into()),
    ];
    source.settings = vec![
        "listen.http=127.0.0.1:2".into(),
        "stop.drain = 250ms".into(),
    ];
    source.settings[1] = "stop.drain=250ms".into();
    let config = Config::load(&source).unwrap();
    assert_eq!(config.listen.http.port(), 2);
    assert_eq!(config.worker_threads.unwrap().get(), 7);
    assert_eq!(config.stop.drain.0, Duration::from_millis(250));
}

#[test]
fn unknown_keys_are_refused_by_name_from_every_source() {
    let (_folder, plain) = source(&format!("{MINIMAL}\nmaster_kye = \"x\"\n"));
    let error = chain(&Config::load(&plain).unwrap_err());
    assert!(error.contains("master_kye"), "{error}");
    let (_folder, mut plain) = source(MINIMAL);
    plain.variables = ["PSPD_PORT", "PSPD_PORT_7300_TCP_ADDR", "PSPD_SERVICE_HOST"]
        .map(|name| (name.into(), "tcp://10.0.0.1:7300".into()))
        .to_vec();
    Config::load(&plain).expect("variables of Kubernetes are ignored");
    plain.variables = vec![("PSPD_WORKERTHREADS".into(), "1".into())];
    let error = chain(&Config::load(&plain).unwrap_err());
    assert!(error.contains("workerthreads"), "{error}");
}

#[test]
fn values_out_of_range_are_refused() {
    for setting in [
        "cluster.region=1024",
        "cluster.shards=0",
        "cluster.shards=257",
        "cluster.split_size=1KiB",
        "cluster.replace_after=4s",
        "cluster.remove_edges_after=4s",
        "cluster.copy_rate=1023KiB",
        "listen.admin=127.0.0.1:7300",
        "gateway.large_request_timeout=61s",
        "gateway.request_timeout=30",
        "gateway.body_bytes=1024",
        "gateway.bodybytes=1024",
        "worker_threads=0",
        "secrets.tls_key=key.pem",
        "data.x=1",
        "cluster.regions=[{id=0,name='own'}]",
        "cluster.regions=[{id=1,name='without members'}]",
        "cluster.members=[{id=1,region=3,peer='a:1',http='http://a',admin='http://a'}]",
    ] {
        let (_folder, mut source) = source(MINIMAL);
        source.settings = vec![setting.to_owned()];
        let problem = Config::load(&source).unwrap_err();
        assert_eq!(problem.exit(), Exit::Config, "{setting}");
    }
}

#[test]
fn only_an_edge_needs_no_master_key() {
    let without = MINIMAL.replace("master_key = \"/etc/pspd/master-key\"\n", "");
    let (_folder, mut source) = source(&without);
    let error = chain(&Config::load(&source).unwrap_err());
    assert!(error.contains("secrets.master_key"), "{error}");
    source.settings = vec!["cluster.role=edge".to_owned()];
    Config::load(&source).unwrap();
    // An edge whose configuration still has a master key starts, too.
    source.settings.push("secrets.master_key=key".to_owned());
    Config::load(&source).unwrap();
    let program = "secrets.master_key_command=['fetch']";
    source.settings.push(program.to_owned());
    let error = chain(&Config::load(&source).unwrap_err());
    assert!(error.contains("one of secrets.master_key"), "{error}");
}

#[test]
fn the_example_configuration_is_complete_and_valid() {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../deploy/systemd/pspd.toml");
    Config::load(&Source {
        file,
        ..Source::default()
    })
    .unwrap();
}

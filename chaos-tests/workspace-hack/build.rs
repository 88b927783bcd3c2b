//! Without a build script, cargo ignores the manifest's `build-dependencies`.

fn main() {}

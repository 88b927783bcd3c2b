//! Reports the results as a table and as charts.

use std::path::Path;

use super::chart::{Axes, Line, chart};
use super::points::{Along, Kind, Measured};

/// Formats the table as Markdown.
#[must_use]
pub fn table(all: &[Measured]) -> String {
    let mut out = String::from(
        "| | clients | size | a second | p50 ms | p99 ms | CPU s for 1,000 | failed |\n|---|---|---|---|---|---|---|---|\n",
    );
    for one in all {
        let line = format!(
            "| {} | {} | {} | {:.0} | {:.2} | {:.2} | {:.3} | {} |\n",
            one.kind.name(),
            one.clients,
            size(one.bytes),
            one.per_second,
            one.p50,
            one.p99,
            one.cpu,
            one.failed
        );
        out.push_str(&line);
    }
    out
}

fn size(bytes: usize) -> String {
    if bytes < 1 << 20 {
        format!("{} KiB", bytes >> 10)
    } else {
        format!("{} MiB", bytes >> 20)
    }
}

/// Draws the charts into a folder. Returns their file names.
///
/// # Errors
/// An error message.
pub fn pictures(all: &[Measured], folder: &Path) -> Result<Vec<String>, String> {
    let mut names = Vec::new();
    for (along, x, over) in [
        (Along::Clients, "clients", "over clients, 4 KiB"),
        (Along::Size, "bytes of a session", "over size, 16 clients"),
    ] {
        let of = |value: fn(&Measured) -> f64, what: &str| lines(all, along, value, what);
        let latency = [of(|it| it.p50, ", p50"), of(|it| it.p99, ", p99")].concat();
        for (name, y, lines) in [
            (
                "throughput",
                "requests a second",
                of(|it| it.per_second, ""),
            ),
            ("latency", "milliseconds", latency),
            ("cpu", "processor seconds for 1,000", of(|it| it.cpu, "")),
        ] {
            let title = format!("{name} {over}");
            let title = title.as_str();
            let text = chart(&Axes { title, x, y }, &lines)?;
            let file = format!("{name}-{}.svg", x.split(' ').next().unwrap_or(x));
            let path = folder.join(&file);
            std::fs::write(&path, text).map_err(|error| format!("{}: {error}", path.display()))?;
            names.push(file);
        }
    }
    Ok(names)
}

/// Returns a line for each kind of request that was measured.
fn lines(all: &[Measured], along: Along, value: fn(&Measured) -> f64, what: &str) -> Vec<Line> {
    let of = |kind: Kind| {
        // A point without a successful request is zero, which a logarithmic axis cannot show.
        let here = all
            .iter()
            .filter(|it| it.along == along && it.kind == kind && value(it) > 0.0);
        let points = here.map(|it| {
            let x = match along {
                Along::Clients => it.clients,
                Along::Size => it.bytes,
            };
            (f64::from(u32::try_from(x).unwrap_or(u32::MAX)), value(it))
        });
        Line {
            name: format!("{}{what}", kind.name()),
            points: points.collect(),
        }
    };
    let lines = Kind::ALL.map(of);
    lines
        .into_iter()
        .filter(|it| !it.points.is_empty())
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn measured(kind: Kind, clients: usize) -> Measured {
        Measured {
            along: Along::Clients,
            kind,
            clients,
            bytes: 4096,
            per_second: 1000.0,
            p50: 1.0,
            p99: 2.5,
            cpu: 0.25,
            failed: 0,
        }
    }

    #[test]
    fn a_row_for_each_point_and_a_line_for_each_kind() {
        let all = [
            measured(Kind::Writes, 1),
            measured(Kind::Writes, 64),
            measured(Kind::Reads, 1),
        ];
        let table = table(&all);
        assert!(table.contains("| writes | 64 | 4 KiB | 1000 | 1.00 | 2.50 | 0.250 | 0 |"));
        let lines = lines(&all, Along::Clients, |it| it.p99, ", p99");
        let names: Vec<_> = lines.iter().map(|line| line.name.as_str()).collect();
        assert_eq!(names, ["writes, p99", "linearizable reads, p99"]);
        assert_eq!(lines[0].points, [(1.0, 2.5), (64.0, 2.5)]);
        assert_eq!(size(4 << 20), "4 MiB");
    }
}

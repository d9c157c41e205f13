//! Pictures of a CSV file of measurements: `plot FILE.csv --out FOLDER`.
//!
//! One SVG file for each way in which a shape can grow while the rest of it stays: by length, by the number of segments, by `k`; and one for each shape
//! that was measured with several distributions of keys. Each shows the time per call, and how fast keys are read, as a part of the read ceiling
//! where the file holds one (`read-ceiling`, from the torch program). The machine and the commit that the file names stand below the title.

use clap::Parser;
use cluster_topk_benches::contract::{Order, Outputs, Pair};
use cluster_topk_benches::distribution::Distribution;
use cluster_topk_benches::options::Options;
use cluster_topk_benches::results::{Name, Row, Run, grouped, library};
use plotters::coord::Shift;
use plotters::coord::combinators::{BindKeyPoints, LogCoord};
use plotters::prelude::*;
use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};

#[derive(Parser)]
#[command(about = "Draws measurements")]
struct Arguments {
    /// What `gpu-bench --peers` wrote.
    csv: PathBuf,
    /// The folder for the pictures.
    #[arg(long, default_value = "target/plots")]
    out: PathBuf,
}

/// What grows, or changes.
#[derive(Clone, Copy, Debug)]
enum Axis {
    Length,
    Segments,
    K,
    Distribution,
}

impl Axis {
    const ALL: [Self; 4] = [Self::Length, Self::Segments, Self::K, Self::Distribution];

    const fn name(self) -> &'static str {
        match self {
            Self::Length => "length",
            Self::Segments => "segments",
            Self::K => "k",
            Self::Distribution => "distribution",
        }
    }

    /// Where a row lies on the axis. Distributions are powers of two, which are evenly spaced on a logarithmic axis.
    fn of(self, row: &Row) -> usize {
        match self {
            Self::Length => row.length,
            Self::Segments => row.segments,
            Self::K => row.k,
            Self::Distribution => {
                let place = Distribution::ALL.iter().position(|one| one.name() == row.distribution);
                1 << place.unwrap_or(Distribution::ALL.len())
            }
        }
    }

    /// What stands below a place of the axis.
    fn label(self, place: usize) -> String {
        match self {
            Self::Distribution => {
                Distribution::ALL.get(place.ilog2() as usize).map_or("others", |one| one.name()).into()
            }
            _ => grouped(place),
        }
    }

    /// What stays the same, as a title and as a part of a file's name.
    fn rest(self, row: &Row) -> (String, String) {
        let Row { dtype, segments, length, k, distribution, lengths, .. } = row;
        let (title, file) = match self {
            Self::Length => (
                format!("{} segments, k = {}", grouped(*segments), grouped(*k)),
                format!("{segments}-segments-k-{k}"),
            ),
            Self::Segments => (
                format!("{} keys each, k = {}", grouped(*length), grouped(*k)),
                format!("{length}-keys-k-{k}"),
            ),
            Self::K => (
                format!("{} segments × {} keys", grouped(*segments), grouped(*length)),
                format!("{segments}-segments-{length}-keys"),
            ),
            Self::Distribution => (
                format!("{} segments × {} keys, k = {}", grouped(*segments), grouped(*length), grouped(*k)),
                format!("{segments}-segments-{length}-keys-k-{k}"),
            ),
        };
        let (mut title, mut file) = (format!("{dtype}, {title}"), format!("{dtype}-{file}"));
        let is_axis = matches!(self, Self::Distribution);
        for (value, usual, is_axis) in [(distribution, "normal", is_axis), (lengths, "full", false)] {
            if value != usual && !is_axis {
                title += &format!(", {value}");
                file += &format!("-{value}");
            }
        }
        (title, file)
    }
}

/// Lines by their names: points of what grows and of what it costs.
type Lines<'a> = BTreeMap<&'a str, Vec<(f64, f64)>>;

/// A row's name in words: `cub-pairs-smaller` becomes `CUB, ties to the smaller index`.
fn words(name: &str) -> String {
    let Some(Name { who, outputs, contract, is_dependent, options }) = Name::parse(name) else {
        return name.into();
    };
    let who = if who == "cub-single" { "CUB, one segment at a time" } else { library(who) };
    let set = match contract.pair {
        Pair::Nondet => "nondeterministic",
        Pair::RunToRun | Pair::Det => "deterministic",
        Pair::Smaller => "ties to the smaller index",
        Pair::Larger => "ties to the larger index",
    };
    let order = match contract.order {
        Order::Unsorted => "",
        Order::Sorted => ", sorted",
        Order::Stable => ", stable-sorted",
    };
    let outputs = match outputs {
        Outputs::Pairs => "",
        Outputs::Keys => ", keys only",
        Outputs::Index => ", indices only",
    };
    let launch = if is_dependent { ", dependent launch" } else { "" };
    let options = if options == Options::NONE { String::new() } else { format!(", {options}") };
    format!("{who}, {set}{order}{outputs}{launch}{options}")
}

/// A colour for each library; this one has the first.
fn colour(name: &str) -> PaletteColor<Palette99> {
    let known = ["ours", "cub", "cub-single", "flashinfer", "raft", "torch", "sglang", "vllm"];
    let who = Name::parse(name).map_or(name, |name| name.who);
    Palette99::pick(known.iter().position(|known| *known == who).unwrap_or(known.len()))
}

fn main() -> Result<(), Box<dyn Error>> {
    let Arguments { csv, out } = Arguments::parse();
    let run = Run::parse(&fs::read_to_string(csv)?)?;
    let (origin, ceiling) = (run.origin(), run.read_ceiling());
    fs::create_dir_all(&out)?;

    let mut pictures: BTreeMap<(String, String, &str), Vec<&Row>> = BTreeMap::new();
    for row in run.rows.iter().filter(|row| Name::parse(&row.name).is_some()) {
        for axis in Axis::ALL {
            let (title, file) = axis.rest(row);
            pictures.entry((file, title, axis.name())).or_default().push(row);
        }
    }
    for ((file, title, axis_name), rows) in &pictures {
        let Some(axis) = Axis::ALL.into_iter().find(|axis| axis.name() == *axis_name) else { continue };
        let sizes: BTreeSet<usize> = rows.iter().map(|row| axis.of(row)).collect();
        // Two points are no curve.
        if sizes.len() < 3 {
            continue;
        }
        let lines = |of: &dyn Fn(&Row) -> f64| {
            let mut lines = Lines::new();
            for row in rows {
                lines.entry(row.common_name()).or_default().push((axis.of(row) as f64, of(row)));
            }
            lines.values_mut().for_each(|line| line.sort_by(|a, b| a.0.total_cmp(&b.0)));
            lines
        };
        let times = lines(&|row| row.microseconds);
        let (label, speeds) = match ceiling {
            Some(ceiling) => {
                ("part of the read ceiling, %", lines(&|row| row.bytes_per_microsecond() / ceiling * 100.0))
            }
            None => ("keys read, GB/s", lines(&|row| row.bytes_per_microsecond() * 1e-3)),
        };
        let path = out.join(format!("{axis_name}-{file}.svg"));
        draw(&path, [title, &origin], axis, [("microseconds per call", &times), (label, &speeds)])?;
        println!("{}", path.display());
    }
    Ok(())
}

fn draw(
    path: &Path,
    [title, origin]: [&str; 2],
    axis: Axis,
    charts: [(&str, &Lines<'_>); 2],
) -> Result<(), Box<dyn Error>> {
    let area = SVGBackend::new(path, (1200, 480)).into_drawing_area();
    area.fill(&WHITE)?;
    let area = area.titled(title, ("sans-serif", 20))?.titled(origin, ("sans-serif", 13))?;
    for (part, (label, lines)) in area.split_evenly((1, 2)).iter().zip(charts) {
        chart(part, axis, label, lines)?;
    }
    area.present()?;
    Ok(())
}

/// 1, 2, 5, 10, 20, … within a range.
fn round_numbers(range: &Range<f64>) -> Vec<f64> {
    let decades = range.start.log10().floor() as i32..=range.end.log10().floor() as i32;
    let all = decades.flat_map(|decade| [1.0, 2.0, 5.0].map(|digit| digit * 10f64.powi(decade)));
    all.filter(|number| range.contains(number)).collect()
}

/// A chart with logarithmic axes.
fn chart(
    area: &DrawingArea<SVGBackend<'_>, Shift>,
    axis: Axis,
    y_label: &str,
    lines: &Lines<'_>,
) -> Result<(), Box<dyn Error>> {
    let range = |values: &dyn Fn(&(f64, f64)) -> f64| {
        let all = || lines.values().flatten().map(values);
        let least = all().min_by(f64::total_cmp).unwrap_or(1.0);
        let most = all().max_by(f64::total_cmp).unwrap_or(1.0);
        (least * 0.8)..(most * 1.25)
    };
    // Marked where it was measured.
    let mut sizes: Vec<f64> = lines.values().flatten().map(|point| point.0).collect();
    sizes.sort_by(f64::total_cmp);
    sizes.dedup();
    let mut heights = range(&|point| point.1);
    // Above the lines there is room for their names.
    heights.end *= (heights.end / heights.start).powf(0.4);
    let mut chart =
        ChartBuilder::on(area).margin(10).x_label_area_size(40).y_label_area_size(60).build_cartesian_2d(
            LogCoord::from(range(&|point| point.0).log_scale()).with_key_points(sizes),
            LogCoord::from(heights.clone().log_scale()).with_key_points(round_numbers(&heights)),
        )?;
    let label = |value: &f64| {
        if value.fract() == 0.0 { grouped(*value as usize) } else { format!("{value:.1}") }
    };
    let x_label = |value: &f64| axis.label(*value as usize);
    let mut mesh = chart.configure_mesh();
    mesh.x_desc(axis.name()).y_desc(y_label).x_label_formatter(&x_label).y_label_formatter(&label);
    mesh.light_line_style(WHITE).draw()?;
    for (name, line) in lines {
        // Nondeterministic selection is drawn thin.
        let is_thin = Name::parse(name).is_some_and(|name| name.contract.pair == Pair::Nondet);
        let style = colour(name).stroke_width(if is_thin { 1 } else { 3 });
        chart
            .draw_series(LineSeries::new(line.iter().copied(), style).point_size(3))?
            .label(words(name))
            .legend(move |(x, y)| PathElement::new([(x, y), (x + 20, y)], style));
    }
    chart
        .configure_series_labels()
        .position(SeriesLabelPosition::UpperLeft)
        .background_style(WHITE.mix(0.8))
        .border_style(BLACK.mix(0.3))
        .draw()?;
    Ok(())
}

//! Runs the pairwise cover of the test matrix (`cluster_topk_tests::cover`) on each backend.

use super::device::Device;
use super::harness::{Outcome, Tests};
use cluster_topk_tests::cover::{CaseVisitor, Cover, Matrix, cover, visit};
use cluster_topk_tests::generators::with_mapped_indices;
use cluster_topk_tests::harness::run;
use cluster_topk_tests::key::TestKey;
use cluster_topk_tests::request::{Request, Requirement};
use cluster_topk_tests::runner::gpu::GpuRunner;

struct OnTheGpu<'r> {
    runner: &'r GpuRunner,
    /// Whether the runner serves every requirement.
    orders: bool,
}
impl CaseVisitor for OnTheGpu<'_> {
    fn case<K: TestKey>(&mut self, request: Request, keys: Vec<K>) {
        let request = with_mapped_indices(request, keys.len());
        run(self.runner, &request, &keys);
        if self.orders {
            // The rows are numbered by their seeds: each of the other requirements in turn.
            let mut others =
                Requirement::meanings().filter(|requirement| *requirement != request.requirement);
            let requirement = others.nth(request.seed as usize % 14).expect("there are more");
            run(self.runner, &Request { requirement, ..request }, &keys);
        }
    }
}

pub(crate) fn add(tests: &mut Tests) {
    tests.add("matrix::cover", |device| covered(device, 1)).rehearsed().lengthy();
    tests
        .add_skippable("matrix::cover_on_clusters", |device| covered_on_clusters(device, 1))
        .rehearsed()
        .lengthy();
    tests.add("sanitized::every_tenth_case_of_the_cover", |device| covered(device, 10)).rehearsed();
    tests
        .add_skippable("sanitized::every_tenth_case_of_the_cover_on_clusters", |device| {
            covered_on_clusters(device, 10)
        })
        .rehearsed();
    tests.add("matrix::cover_on_the_grid", |device| covered_on_the_grid(device, 1)).rehearsed();
    tests
        .add("sanitized::every_tenth_case_of_the_cover_on_the_grid", |device| covered_on_the_grid(device, 10))
        .rehearsed();
    tests
        .add("matrix::cover_as_of_sm_80", |device| {
            cases(&Matrix::default(), 2, |_| Some(device.runner.as_of_sm_80()), &device.runner);
        })
        .rehearsed();
    // As many as the emulated driver runs in seconds.
    tests.add("small::cases", |device| covered(device, 100));
    tests.add("small::cases_on_the_grid", |device| covered_on_the_grid(device, 600));
    tests.add_skippable("small::cases_on_clusters", |device| covered_on_clusters(device, 400));
}

/// Runs every `step`-th case.
fn covered(device: &'static Device, step: usize) {
    cases(&Matrix::default(), step, |_| None, &device.runner);
}

/// Runs every `step`-th case of the cluster backend's matrix, each under its caps, the backend forced.
fn covered_on_clusters(device: &'static Device, step: usize) -> Outcome {
    device.has_clusters()?;
    let capped = |row: &[usize]| Some(device.runner.on_clusters(Matrix::caps(row)));
    cases(&Matrix::of_clusters(), step, capped, &device.runner);
    Ok(())
}

/// Runs every `step`-th case with the grid backend forced.
fn covered_on_the_grid(device: &'static Device, step: usize) {
    let on_grid = |_: &[usize]| Some(device.runner.on_grid());
    cases(&Matrix::default(), step, on_grid, &device.runner);
}

fn cases(
    matrix: &Matrix,
    step: usize,
    runner_of: impl Fn(&[usize]) -> Option<GpuRunner>,
    otherwise: &GpuRunner,
) {
    let Cover { rows, covered, left_out } = cover(matrix);
    println!(
        "# the cover has {} cases for {covered} pairs of levels; {left_out} pairs cannot meet and are skipped",
        rows.len()
    );
    let mut run = 0;
    for (number, row) in rows.iter().enumerate().step_by(step) {
        let runner = runner_of(row);
        let orders = runner.is_none();
        let mut visitor = OnTheGpu { runner: runner.as_ref().unwrap_or(otherwise), orders };
        visit(matrix, row, number, &mut visitor);
        run += 1;
    }
    println!("# {run} cases run, {} skipped", rows.len() - run);
}

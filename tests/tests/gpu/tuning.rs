//! Tests the tuner and its table, mostly on the emulated driver, where the tests set the time of each kernel.

use super::device::Device;
use super::graphs::{begin, end};
use super::harness::Tests;
use cluster_topk::args::{Argument, Deferred};
use cluster_topk::cudarc::driver::CudaSlice;
use cluster_topk::gpu::DeviceMemory;
use cluster_topk::prelude::*;
use cluster_topk::tuning::{Outcome, Report, Table};
use cluster_topk::{Error, Gpu, Key, PageTable, Plan, Request};
use cluster_topk_tests::generators::{Distribution, keys, rng};
use cluster_topk_tests::runner::gpu::expect_gpu_plan;
use std::fs;
use std::iter::zip;
use std::time::Duration;

const ROWS: usize = 2;
const LENGTH: usize = 6000;
const K: usize = 50;

pub(crate) fn add(tests: &mut Tests) {
    macro_rules! add {
        ($test:ident, $times:literal) => {
            tests
                .add_on_emulated(concat!("tuning::", stringify!($test)), &[], || {
                    dictate($times);
                    $test();
                })
                .long_if(stringify!($test) != "the_fastest_wins");
        };
    }
    add!(the_fastest_wins, "A=5 B=7 *=10");
    add!(a_wrong_one_never_wins, "A=5 B=7 *=10");
    add!(a_wrong_choice_of_the_planner_is_replaced, "A=12 *=13");
    add!(a_mask_of_one_length_is_timed_at_others, "*=10");
    add!(any_choice_of_ties_is_judged, "*=10");
    add!(payloads_and_pitches_are_judged_and_timed, "*=10");
    // A round has six launches. These gain 2 %; much, but in one round; and much, but in a few launches of
    // each round.
    add!(noise_changes_nothing, "B=9.8 C=5:5:5:5:5:5:10 A=1:1:1:10:10:10:1:1:1:10 *=10");
    add!(an_entry_counts_where_it_was_measured, "A=5 *=10");
    add!(an_entry_needs_its_workspace, "sampled_cooperative_32/1=2 *=10");
    add!(an_entry_beyond_the_cooperative_limit_is_passed_over, "sampled_cooperative_32/1=2 *=10");
    add!(the_ascending_order_has_its_own_entries, "*=10");
    add!(a_winner_that_was_not_reached_again_competes_once, "A=5 *=10");
    add!(further_launches_compete_only_for_options_that_the_serving_kernel_lacks, "*=10");
    add!(untried_variants_that_are_gone_do_not_keep_a_class_open, "*=10");
    add!(ranks_share_a_file, "*=10");
    // The emulated driver has no times of its own, and a GPU takes none from a test.
    for (suffix, capability) in [("", "90"), ("_without_clusters", "89")] {
        let name = format!("tuning::every_variant_is_right{suffix}");
        let settings = [("EMULATED_TIMES", "*=10"), ("EMULATED_CAPABILITY", capability)];
        tests.add_on_emulated(&name, &settings, || every_variant_is_right(&gpu())).long();
    }
    tests
        .add("tuning::on_a_gpu_every_variant_is_right", |device: &'static Device| {
            every_variant_is_right(device.runner.gpu());
        })
        .needs_a_gpu("the emulated driver measures no time");
    tests.add("small::no_tuning_during_a_capture", not_during_a_capture);
}

/// A launch of [`Call`], with its kernel and the blocks of its clusters.
#[derive(Clone, Copy)]
struct Rival {
    name: &'static str,
    kernel: &'static str,
    width: u32,
}

/// Three launches that the planner does not choose.
fn rivals() -> [Rival; 3] {
    let gpu = gpu();
    let planned = Call::new(&gpu).of(K).variants(&Env::gpu(gpu.clone())).unwrap()[0].to_string();
    let all = [
        Rival { name: "serving-t1024", kernel: "serving_32_t1024", width: 1 },
        Rival { name: "serving-t256", kernel: "serving_32_t256", width: 1 },
        Rival { name: "serving-cluster-t512-w2", kernel: "serving_cluster_32_t512", width: 2 },
        Rival { name: "serving-cluster-t1024-w2", kernel: "serving_cluster_32_t1024", width: 2 },
    ];
    let mut others = all.into_iter().filter(|rival| rival.name != planned);
    [(); 3].map(|()| others.next().unwrap())
}

/// Sets the times of the emulated driver. `A`, `B` and `C` stand for the [`rivals`].
fn dictate(times: &str) {
    let named = |times: String, (letter, rival): (char, Rival)| {
        times.replace(letter, &format!("{}/{}", rival.kernel, rival.width))
    };
    let times = zip(['A', 'B', 'C'], rivals()).fold(times.to_owned(), named);
    // SAFETY: the test has a process of its own, in which no other thread reads the environment now.
    unsafe { std::env::set_var("EMULATED_TIMES", times) };
}

/// A call with many ties at its k-th keys, and the CPU's answer to it.
struct Call {
    keys: CudaSlice<f32>,
    best: CudaSlice<u32>,
    expected: Vec<u32>,
}

impl Call {
    fn new(gpu: &Gpu) -> Self {
        let on_host: Vec<f32> = keys(&mut rng(1), Distribution::Boundary, ROWS * LENGTH);
        let mut expected = vec![0; ROWS * K];
        max_indices(Segments::rows(&on_host, ROWS, LENGTH), K, &mut expected).run(&Env::cpu()).unwrap();
        let stream = gpu.stream();
        Self {
            keys: stream.clone_htod(&on_host).unwrap(),
            best: stream.alloc_zeros(ROWS * K).unwrap(),
            expected,
        }
    }

    fn of(
        &mut self,
        k: usize,
    ) -> Request<'_, '_, f32, DeviceMemory, impl Argument<'_, DeviceMemory>, impl Sized> {
        max_indices(Segments::rows(&self.keys, ROWS, LENGTH), k, &mut self.best)
    }

    /// The outputs hold the answer, which is then erased.
    #[track_caller]
    fn has_checkable_result(&mut self, gpu: &Gpu) {
        assert_eq!(gpu.stream().clone_dtoh(&self.best).unwrap(), self.expected);
        gpu.stream().memset_zeros(&mut self.best).unwrap();
    }

    fn tune(&mut self, gpu: &Gpu) -> Report {
        let report = self.of(K).tune_within(&Env::gpu(gpu.clone()), Duration::MAX).unwrap();
        self.has_checkable_result(gpu);
        report
    }

    /// Runs it, too.
    fn plan(&mut self, gpu: &Gpu) -> Plan {
        let env = Env::gpu(gpu.clone());
        self.of(K).run(&env).unwrap();
        self.has_checkable_result(gpu);
        self.of(K).plan(&env).unwrap()
    }
}

fn gpu() -> Gpu {
    Device::get().unwrap().runner.gpu().clone()
}

fn table_of(report: &Report) -> Table {
    let mut table = Table::new();
    table.insert(report);
    table
}

fn the_fastest_wins() {
    let (gpu, folder) = (gpu(), tempfile::tempdir().unwrap());
    let mut call = Call::new(&gpu);
    let (untuned, report) = (call.plan(&gpu), call.tune(&gpu));
    let (winner, text) = (report.winner().unwrap(), report.to_string());
    assert!(winner.name == rivals()[0].name && (winner.microseconds().unwrap() - 5.0).abs() < 0.1, "{text}");
    assert!(
        text.lines().any(|line| line.starts_with(&winner.name) && line.ends_with("5.00  winner")),
        "{text}"
    );
    assert!(report.trials()[1..].is_sorted_by_key(|trial| trial.estimate), "{text}");
    assert!(text.contains("sampled-cooperative"), "{text}");
    assert_eq!(call.plan(&gpu), untuned, "the engine stays as it is");

    let (table, file) = (table_of(&report), folder.path().join("table.json"));
    table.save(&file).unwrap();
    let [tuned, loaded] = [table, Table::load(&file).unwrap()].map(|table| gpu.clone().with_tuning(&table));
    let plan = call.plan(&tuned);
    assert!(
        expect_gpu_plan(&plan).kernel == rivals()[0].kernel && plan.reason.contains(&winner.name),
        "{plan}"
    );
    assert_ne!(expect_gpu_plan(&plan).kernel, expect_gpu_plan(&untuned).kernel);
    assert_eq!(call.plan(&loaded), plan);
    // The class has the `k` from 33 to 64.
    let mut is_tuned = |k| call.of(k).is_tuned(&Env::gpu(loaded.clone())).unwrap();
    assert_eq!([32, 33, 50].map(&mut is_tuned), [false, true, true]);

    let hurried = call.of(K).tune_within(&Env::gpu(gpu.clone()), Duration::ZERO).unwrap();
    call.has_checkable_result(&gpu);
    assert!(hurried.trials()[1..].iter().all(|trial| trial.outcome == Outcome::NotReached), "{hurried}");
    assert_eq!(hurried.winner(), hurried.planned());
    let unfinished = Env::gpu(gpu.clone().with_tuning(&table_of(&hurried)));
    assert!(!call.of(K).is_tuned(&unfinished).unwrap(), "a class that ran out of time is not done");
}

/// The same engine, on which a kernel writes nothing.
fn with_lazy_kernel(gpu: Gpu, kernel: &'static str) -> Gpu {
    let returns_at_once = move |ptx: &str| {
        let Some(entry) = ptx.find(&format!(".entry {kernel}(")) else { return ptx.to_owned() };
        let (head, body) = ptx.split_at(entry + ptx[entry..].find("ld.param").unwrap());
        format!("{head}ret;\n{body}")
    };
    // SAFETY: that kernel accesses no memory, and nothing reads what it fails to write.
    unsafe { gpu.with_edited_ptx(returns_at_once) }
}

fn a_wrong_one_never_wins() {
    let [fastest, second, _] = rivals();
    let gpu = with_lazy_kernel(gpu(), fastest.kernel);
    let report = Call::new(&gpu).tune(&gpu);
    for trial in report.trials() {
        assert_eq!(trial.outcome == Outcome::Wrong, trial.name.starts_with(fastest.name), "{report}");
    }
    assert_eq!(report.winner().unwrap().name, second.name, "{report}");
    assert!(report.to_string().contains("WRONG RESULT"), "{report}");
}

fn a_wrong_choice_of_the_planner_is_replaced() {
    let gpu = gpu();
    let mut call = Call::new(&gpu);
    let planners_kernel = expect_gpu_plan(&call.plan(&gpu)).kernel;
    let gpu = with_lazy_kernel(gpu, planners_kernel);
    // That also compares the outputs with the CPU's answer.
    let report = call.tune(&gpu);
    assert_eq!(report.planned().unwrap().outcome, Outcome::Wrong, "{report}");
    assert_eq!(report.winner().unwrap().name, rivals()[0].name, "{report}");
}

/// These kernels write every slot, and all write the same, so only the keys can tell that they are wrong.
fn any_choice_of_ties_is_judged() {
    let stores_zeros = |ptx: &str| {
        if !ptx.contains(".entry serving_32_t") {
            return ptx.to_owned();
        }
        let edited = |line: &str| match line.split_once("],") {
            Some((store, _)) if store.contains("st.global.u32") => format!("{store}], 0;\n"),
            _ => format!("{line}\n"),
        };
        ptx.lines().map(edited).collect()
    };
    // SAFETY: the addresses stay the same. With a block for each row these kernels store only their results.
    let gpu = unsafe { gpu().with_edited_ptx(stores_zeros) };
    let mut call = Call::new(&gpu);
    let lengths = gpu.stream().clone_htod(&[2048, 300]).unwrap();
    let rows =
        Segments::rows(&call.keys, ROWS, DeferredSequence::new(&lengths).bounds(0..=2048)).pitch(LENGTH);
    let env = Env::gpu(gpu.clone()).require((NotGuaranteed, Unspecified, Unsorted));
    let rivals = ["serving-t512".into(), "block".into()];
    let report = max_indices(rows, K, &mut call.best).tune_among(&env, Duration::MAX, Some(&rivals)).unwrap();
    assert_eq!(report.winner().unwrap().name, "block", "{report}");
    for trial in report.trials() {
        assert_eq!(trial.outcome == Outcome::Wrong, trial.name.starts_with("serving-t"), "{report}");
    }
}

/// What the tests of the Python package cannot ask for.
fn payloads_and_pitches_are_judged_and_timed() {
    let gpu = gpu();
    let stream = gpu.stream();
    let call = Call::new(&gpu);
    let values = stream.clone_htod(&Vec::from_iter(0..(ROWS * LENGTH) as u64)).unwrap();
    let length = stream.clone_htod(&[7u16]).unwrap();
    let mut best = stream.alloc_zeros::<f32>(ROWS * 11).unwrap();
    let mut theirs = stream.alloc_zeros::<u64>(ROWS * 13).unwrap();
    let rows = Segments::rows(&call.keys, ROWS, Deferred::new(&length).bounds(0..=100)).pitch(LENGTH);
    let request = max_pairs(rows, &values, 9, &mut best, &mut theirs).output_pitch(13).keys_pitch(11);
    let request = request.fill_with(-1.0, u64::MAX).fill_to_pitch();
    let report = request.tune_among(&Env::gpu(gpu.clone()), Duration::MAX, Some(&["block".into()])).unwrap();
    assert_eq!(report.contenders().count(), 2, "{report}");
}

fn a_mask_of_one_length_is_timed_at_others() {
    let (gpu, bits) = (gpu(), cluster_topk::MaskBits::except(200, [0]).unwrap());
    let (call, words) = (Call::new(&gpu), gpu.stream().clone_htod(bits.words()).unwrap());
    // A smaller k would use the column kernel, which is not tuned.
    let k = 5;
    let mut best = gpu.stream().alloc_zeros::<u32>(ROWS * k).unwrap();
    let request = max_indices(Segments::rows(&call.keys, ROWS, 200), k, &mut best).mask(bits.mask_in(&words));
    let report = request.tune(&Env::gpu(gpu.clone())).unwrap();
    assert!(report.contenders().count() > 1 && !report.to_string().contains("not timed"), "{report}");
}

fn noise_changes_nothing() {
    let gpu = gpu();
    let report = Call::new(&gpu).tune(&gpu);
    let time =
        |name: &str| report.trials().iter().find(|trial| trial.name == name).unwrap().microseconds().unwrap();
    assert_eq!(rivals().map(|rival| (10.0 * time(rival.name)).round()), [100.0, 98.0, 75.0]);
    assert_eq!(report.winner(), report.planned(), "{report}");
}

fn an_entry_counts_where_it_was_measured() {
    let (gpu, folder) = (gpu(), tempfile::tempdir().unwrap());
    let (mut call, file) = (Call::new(&gpu), folder.path().join("table.json"));
    let (untuned, report) = (call.plan(&gpu), call.tune(&gpu));
    table_of(&report).save(&file).unwrap();
    let saved = fs::read_to_string(&file).unwrap();
    for (from, to, why) in [
        ("\"gpu\":\"", "\"gpu\":\"no ", "another GPU"),
        ("\"multiprocessors\":", "\"multiprocessors\":1", "another GPU"),
        ("\"modules\":\"", "\"modules\":\"0", "another build"),
        (&report.winner().unwrap().name, "of-a-later-version", "another build"),
        (&report.winner().unwrap().name, "warp", "cannot serve this call"),
        (&report.winner().unwrap().name, "sampled-block", "another build"),
        (&report.winner().unwrap().name, "block-pipelined", "another build"),
        (&report.winner().unwrap().name, "block-pipelined-around", "another build"),
        (&report.winner().unwrap().name, "serving-t512-streamed", "another build"),
        (&report.winner().unwrap().name, "serving-t256-divided", "another build"),
        (&report.winner().unwrap().name, "serving-t256-divided-around", "another build"),
    ] {
        fs::write(&file, saved.replace(from, to)).unwrap();
        let plan = call.plan(&gpu.clone().with_tuning(&Table::load(&file).unwrap()));
        assert!(plan.engine == untuned.engine && plan.reason.contains("passed over"), "{to}: {plan}");
        assert!(plan.to_string().contains(why), "{to}: {plan}");
    }
}

fn an_entry_needs_its_workspace() {
    let gpu = gpu();
    let mut call = Call::new(&gpu);
    let tuned = gpu.clone().with_tuning(&table_of(&call.tune(&gpu)));
    let (env, without) = (Env::gpu(tuned.clone()), call.plan(&tuned));
    let bytes = call.of(K).workspace_bytes(&env).unwrap();
    assert!(without.reason.ends_with("needs a larger workspace"), "{without}");
    assert_eq!(expect_gpu_plan(&without).wanted_workspace, Some(bytes as u64));

    let mut small = gpu.stream().alloc_zeros::<u8>(16).unwrap();
    let report = call.of(K).workspace(&mut small).tune_within(&env, Duration::MAX).unwrap();
    assert!(!report.to_string().contains("workspace"), "{report}");
    call.has_checkable_result(&gpu);

    // With dictated times a graph would only move the clock.
    // SAFETY: the test has a process of its own, in which no other thread reads the environment now.
    unsafe { std::env::remove_var("EMULATED_TIMES") };
    let mut workspace = gpu.stream().alloc_zeros::<u8>(bytes).unwrap();
    let request = call.of(K).workspace(&mut workspace);
    assert_eq!(expect_gpu_plan(&request.plan(&env).unwrap()).kernel, "sampled_cooperative_32");
    request.prepare(&env).unwrap();
    begin(gpu.stream());
    // SAFETY: engine and buffers outlive the launch of the graph, which is waited for.
    unsafe { request.capture(&env) }.unwrap();
    end(gpu.stream()).unwrap().launch().unwrap();
    call.has_checkable_result(&gpu);
}

fn an_entry_beyond_the_cooperative_limit_is_passed_over() {
    let gpu = gpu();
    let mut call = Call::new(&gpu);
    let table = table_of(&call.tune(&gpu));
    let mut workspace = gpu.stream().alloc_zeros::<u8>(1 << 22).unwrap();
    let mut plan = |gpu: Gpu| call.of(K).workspace(&mut workspace).plan(&Env::gpu(gpu)).unwrap();
    let under = |limit| gpu.clone().with_max_cooperative_multiprocessors(limit);
    let measured = plan(gpu.clone().with_tuning(&table));
    let (kernel, blocks) = (expect_gpu_plan(&measured).kernel, expect_gpu_plan(&measured).blocks);
    assert!(kernel == "sampled_cooperative_32" && blocks as usize > ROWS, "{measured}");
    for limit in [0, blocks - 1] {
        let tuned = plan(under(limit).with_tuning(&table));
        assert!(tuned.reason.ends_with("is subject to the limit on cooperative kernels"), "{tuned}");
        assert_eq!(tuned.engine, plan(under(limit)).engine);
    }
}

/// An indexer's call, whose pages lie in the opposite order.
fn the_ascending_order_has_its_own_entries() {
    const BOUND: usize = 1024;
    const PAGE: usize = 64;
    const LENGTHS: [usize; ROWS] = [1000, 70];
    let (gpu, folder) = (gpu(), tempfile::tempdir().unwrap());
    let (stream, mut call) = (gpu.stream(), Call::new(&gpu));
    let pages = Vec::from_iter((0..(ROWS * BOUND / PAGE) as u32).rev());
    let on_host = stream.clone_dtoh(&call.keys).unwrap();
    call.expected.clear();
    for (row, length) in LENGTHS.into_iter().enumerate() {
        let mut best = Vec::from_iter(0..length);
        let key = |index: usize| on_host[row * LENGTH + index];
        best.sort_by(|&one, &other| key(other).key_cmp(key(one)));
        best[..K].sort_unstable();
        let slot = |&index: &usize| pages[(row * BOUND + index) / PAGE] * PAGE as u32 + (index % PAGE) as u32;
        call.expected.extend(best[..K].iter().map(slot));
    }
    let lengths = stream.clone_htod(&LENGTHS.map(|length| length as i32)).unwrap();
    let pages = stream.clone_htod(&pages).unwrap();
    macro_rules! request {
        () => {{
            let lengths = DeferredSequence::new(&lengths).bounds(0..=BOUND);
            let rows = Segments::rows(&call.keys, ROWS, lengths).pitch(LENGTH);
            max_indices(rows, K, &mut call.best)
                .paged(PageTable::rows(&pages, BOUND / PAGE), PAGE)
                .fill_with(u32::MAX)
        }};
    }
    let ascending = |gpu: &Gpu| Env::gpu(gpu.clone()).require((GpuToGpu, PreferSmallerIndex, SortedByIndex));

    let rivals = ["serving-t256", "serving-t512", "serving-t1024"].map(String::from);
    let report = request!().tune_among(&ascending(&gpu), Duration::MAX, Some(&rivals)).unwrap();
    call.has_checkable_result(&gpu);
    assert!(report.trials().len() >= 3 && report.contenders().count() == report.trials().len(), "{report}");

    // As if the last had won.
    let (winner, file) = (&report.trials().last().unwrap().name, folder.path().join("table.json"));
    table_of(&report).save(&file).unwrap();
    fs::write(&file, fs::read_to_string(&file).unwrap().replace("null", &format!("{winner:?}"))).unwrap();
    let tuned = gpu.clone().with_tuning(&Table::load(&file).unwrap());
    let plan = request!().plan(&ascending(&tuned)).unwrap();
    assert!(plan.reason.contains(&format!("the tuning table names {winner}")), "{plan}");
    request!().run(&ascending(&tuned)).unwrap();
    call.has_checkable_result(&gpu);
    let any_order = Env::gpu(tuned).require((GpuToGpu, PreferSmallerIndex, Unsorted));
    assert!(!request!().is_tuned(&any_order).unwrap());
}

fn a_winner_that_was_not_reached_again_competes_once() {
    let gpu = gpu();
    let (mut call, env) = (Call::new(&gpu), Env::gpu(gpu.clone()));
    let rivals = [rivals()[0].name.to_owned()];
    let mut table = Table::new();
    for limit in [Duration::MAX, Duration::ZERO] {
        table.insert(&call.of(K).tune_among(&env, limit, Some(&rivals)).unwrap());
    }
    let status = call.of(K).tuning_status(&Env::gpu(gpu.with_tuning(&table))).unwrap();
    assert_eq!(status.left_to_try.unwrap(), rivals);
}

fn further_launches_compete_only_for_options_that_the_serving_kernel_lacks() {
    let gpu = gpu();
    let (call, env) = (Call::new(&gpu), Env::gpu(gpu.clone()));
    let mut best = gpu.stream().alloc_zeros::<u32>(ROWS * LENGTH).unwrap();
    let mut names = |k: usize| {
        let request = max_indices(Segments::rows(&call.keys, ROWS, LENGTH), k, &mut best).index_offsets(5);
        [request.variants(&env), request.all_variants(&env)]
            .map(|variants| Vec::from_iter(variants.unwrap().iter().map(ToString::to_string)))
    };
    let around = |names: &[String]| names.iter().filter(|name| name.ends_with("-around")).count();
    // That kernel takes up to 4,096 items. Only the few launches whose estimates come near its own remain.
    let ([served, of_served], [beyond, of_beyond]) = (names(4096), names(4097));
    assert!(served.len() > 1 && around(&served[..1]) == 0, "{served:?}");
    assert!(4 * around(&served) <= around(&of_served), "{served:?} of {of_served:?}");
    assert!(beyond.len() > 1 && around(&beyond) == beyond.len() && beyond == of_beyond, "{beyond:?}");
}

fn untried_variants_that_are_gone_do_not_keep_a_class_open() {
    let (gpu, folder) = (gpu(), tempfile::tempdir().unwrap());
    let (mut call, file) = (Call::new(&gpu), folder.path().join("table.json"));
    let report = call.of(K).tune_among(&Env::gpu(gpu.clone()), Duration::MAX, Some(&[])).unwrap();
    table_of(&report).save(&file).unwrap();
    let left = rivals()[0].name;
    let untried = &format!(r#""untried":["block-pipelined","block-around","serving-t256-divided","{left}"]"#);
    fs::write(&file, fs::read_to_string(&file).unwrap().replace(r#""untried":[]"#, untried)).unwrap();

    let mut table = Table::load(&file).unwrap();
    let env = |table: &Table| Env::gpu(gpu.clone().with_tuning(table));
    assert!(!call.of(K).is_tuned(&env(&table)).unwrap());
    let rest = call.of(K).tune_within(&env(&table), Duration::MAX).unwrap();
    assert_eq!(Vec::from_iter(rest.trials()[1..].iter().map(|trial| &trial.name)), [left]);
    table.insert(&rest);
    assert!(call.of(K).is_tuned(&env(&table)).unwrap());
}

fn ranks_share_a_file() {
    let (gpu, folder) = (gpu(), tempfile::tempdir().unwrap());
    let (mut call, file) = (Call::new(&gpu), folder.path().join("table.json"));
    let env = Env::gpu(gpu.clone());
    let tables =
        [1, 2, 4, 8, 16, 32].map(|k| table_of(&call.of(k).tune_within(&env, Duration::ZERO).unwrap()));
    std::thread::scope(|scope| {
        for table in &tables {
            scope.spawn(|| {
                for _ in 0..10 {
                    table.save(&file).unwrap();
                    assert!(!Table::load(&file).unwrap().is_empty());
                }
            });
        }
    });
    assert_eq!(Table::load(&file).unwrap().len(), tables.len());
}

/// So a table changes no result. With lengths on the device and an option the tuner tries other launches.
fn every_variant_is_right(gpu: &Gpu) {
    let (mut call, env) = (Call::new(gpu), Env::gpu(gpu.clone()));
    let lengths = gpu.stream().clone_htod(&[LENGTH as i32, 30]).unwrap();
    let plain = call.tune(gpu);
    let rows =
        Segments::rows(&call.keys, ROWS, DeferredSequence::new(&lengths).bounds(0..=LENGTH)).pitch(LENGTH);
    let request = max_indices(rows, K, &mut call.best).index_offsets(5).fill_with(u32::MAX);
    let indexer =
        request.tune_within(&env.require((NotGuaranteed, Unspecified, Unsorted)), Duration::MAX).unwrap();
    // Most launches are those of clusters.
    let fewest = if gpu.compute_capability().cluster_capable() { 11 } else { 4 };
    for report in [plain, indexer] {
        assert!(report.trials().len() >= fewest, "{report}");
        assert!(report.trials().iter().all(|trial| trial.microseconds().is_some()), "{report}");
    }
}

fn not_during_a_capture(device: &'static Device) {
    let gpu = device.runner.gpu();
    let mut call = Call::new(gpu);
    begin(gpu.stream());
    let refused = call.of(K).tune(&Env::gpu(gpu.clone()));
    end(gpu.stream());
    assert_eq!(refused, Err(Error::Capturing));
    assert_eq!(gpu.stream().clone_dtoh(&call.best).unwrap(), [0; ROWS * K]);
}

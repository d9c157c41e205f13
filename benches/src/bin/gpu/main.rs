//! `gpu-bench`, which times the GPU engine. It checks each call's result, and then times a CUDA graph of
//! calls that rotate through several copies of the input.
//!
//! It prints a row `name,key type,segments,length,k,distribution,microseconds` for each measurement. Other
//! output, such as each call's plan, is on lines that start with `#`. With `--peers` it also runs the
//! programs that time the baseline libraries (the *peers*), and compares the times.
//!
//! ```text
//! gpu --contract nondet --contract det-stable --backend cluster f32,64,131072,2048
//! gpu --contract det --set streaming --portable
//! gpu --peers peers --set routing --set sampling
//! gpu --options each --set variants
//! gpu --job sample --job route --job merge --job accumulate
//! gpu --set prefill --outputs index --options pages+fill+by-index+starts+row-map --lengths causal --all-variants
//! gpu --inner 4096 f32,32768,1000,5
//! gpu --set columns --contract smaller-stable
//! gpu --stage-clock f32,1,131072,64
//! gpu --fit random.csv --seconds 60
//! gpu --tune table.json --set indexer --outputs index --options pages+fill --lengths full-on-device --lengths mixed
//! ```

/// Evaluates `$body` with `$key` as an alias of the key type that `$dtype` names.
macro_rules! with_key {
    ($dtype:expr, |$key:ident| $body:expr) => {
        with_key!($dtype, $key, $body,
            U8 u8, F16 cluster_topk::half::f16, Bf16 cluster_topk::half::bf16, I32 i32, F32 f32, U64 u64, F64 f64)
    };
    ($dtype:expr, $key:ident, $body:expr, $($variant:ident $type:ty),*) => {
        match $dtype {
            $(Dtype::$variant => {
                type $key = $type;
                $body
            })*
        }
    };
}

mod arguments;
mod check;
mod compare;
mod every_kernel;
mod extras;
mod fit_calls;
mod fit_file;
mod input;
mod jobs;
mod load;
mod measure;
mod progress;
mod setting;
mod stage_clock;
mod supervisor;
mod suspects;
mod tune;

use arguments::{Arguments, Round};
use clap::Parser;
use cluster_topk::Gpu;
use cluster_topk::cudarc::driver::{DeviceRepr, ValidAsZeroBits};
use cluster_topk_benches::bench_key::BenchKey;
use cluster_topk_benches::contract::Outputs;
use cluster_topk_benches::distribution::Distribution;
use cluster_topk_benches::lengths::Lengths;
use cluster_topk_benches::options::{Extra, Options};
use cluster_topk_benches::shape::{Dtype, Shape};
use every_kernel::Variants;
use input::Input;
use progress::Progress;
use setting::Setting;
use stage_clock::StageClock;
use std::error::Error;

fn main() -> Result<(), Box<dyn Error>> {
    let arguments = Arguments::parse();
    let maps_indices = |options: &Options| options.has(Extra::Offsets) || options.has(Extra::Pages);
    if arguments.outputs.contains(&Outputs::Keys) && arguments.options().iter().any(maps_indices) {
        return Err("the options `offsets` and `pages` need indices among the outputs".into());
    }
    let has_starts = arguments.options().iter().any(|options| options.has(Extra::Starts));
    if has_starts && arguments.lengths.contains(&Lengths::Full) {
        return Err("the option `starts` needs `--lengths` on the device".into());
    }
    let all_have_starts = arguments.options().iter().all(|options| options.has(Extra::Starts));
    if arguments.lengths.contains(&Lengths::Packed) && !all_have_starts {
        return Err("`--lengths packed` needs the option `starts` in each call".into());
    }
    if arguments.options().iter().any(|options| options.has(Extra::RowMap) && !options.has(Extra::Pages)) {
        return Err("the option `row-map` needs `pages`".into());
    }
    if arguments.conflicts_with_column_set() {
        let others = "other shapes, `--inner`, `--lengths`, `--job`, `--fit`, `--tune` or `--peers`";
        return Err(format!("`--set columns` cannot be combined with {others}").into());
    }
    let compares = arguments.peers.is_some() || arguments.csv.is_some();
    if arguments.orders.from_step.is_some() || arguments.warm.is_some() {
        measure_all(&arguments)
    } else if arguments.fit.is_some() || arguments.alone {
        supervisor::run(&arguments)
    } else if compares {
        compare::run(&arguments)
    } else {
        measure_all(&arguments)
    }
}

fn measure_all(arguments: &Arguments) -> Result<(), Box<dyn Error>> {
    let mut progress = Progress::new(arguments.orders.clone());
    let without_counters = load::engine(arguments.device)?;
    let gpu = load::with_counters(without_counters.clone())?;
    if arguments.first_calls && progress.is_fresh() {
        load::first_calls(&gpu, arguments.dtype)?;
        measure::host_cost(&gpu)?;
    }
    let mut gpu = gpu.with_cluster_caps(arguments.caps())?;
    if let Some(variant) = arguments.variant {
        gpu = gpu.with_variant(variant);
    }
    if arguments.dependent_launches {
        gpu = gpu.with_dependent_launches();
    }
    if let Some(dtype) = arguments.dtype.filter(|_| arguments.prepare) {
        return Ok(with_key!(dtype, |K| gpu.prepare_all::<K>())?);
    }
    if let Some(file) = &arguments.tune {
        return arguments.shapes().into_iter().try_for_each(|shape| {
            with_key!(shape.dtype, |K| tune::shape::<K>(&gpu, arguments, shape, file))
        });
    }
    let clock = arguments.stage_clock.then(|| StageClock::new(&gpu)).transpose()?;
    if let Some(clock) = &clock {
        // SAFETY: `Run` keeps the clock for as long as the engine.
        gpu = unsafe { clock.engine(gpu) };
    }
    let (is_for_the_fit, variants) = (arguments.fit.is_some(), arguments.variants());
    let mut run = Run { gpu, without_counters, clock, is_for_the_fit, variants };
    for Round { settings, shapes } in arguments.rounds() {
        println!("# lengths {}", settings[0].lengths.name());
        for distribution in arguments.distributions()? {
            println!("# dist {}", distribution.name());
            for &job in &arguments.job {
                for shape in arguments.shapes_of(job) {
                    jobs::Timed { gpu: &run.gpu, arguments, job, distribution, shape }.measure(&mut progress);
                }
            }
            for &shape in shapes.iter().filter(|_| arguments.job.is_empty()) {
                with_key!(shape.dtype, |K| run.shape::<K>(&settings, distribution, shape, &mut progress));
            }
        }
    }
    progress.finish()
}

/// What all shapes are measured with.
struct Run {
    gpu: Gpu,
    /// For random calls of full rows. They are made as from Python, where only calls with lengths have
    /// counters.
    without_counters: Gpu,
    clock: Option<StageClock>,
    /// Whether every launch is measured.
    is_for_the_fit: bool,
    /// Which launches are measured besides the planner's.
    variants: Option<Variants>,
}

impl Run {
    fn shape<K: BenchKey + DeviceRepr + ValidAsZeroBits>(
        &mut self,
        settings: &[Setting],
        distribution: Distribution,
        shape: Shape,
        progress: &mut Progress,
    ) {
        let is_random_and_full = settings[0].is_brief && settings[0].lengths == Lengths::Full;
        let gpu = &if is_random_and_full { &self.without_counters } else { &self.gpu }.clone();
        let options = Vec::from_iter(settings.iter().map(|setting| setting.options));
        // Made by the first call that is measured, since a run that goes on passes over many shapes.
        let mut buffers = None;
        for &setting in settings {
            progress.call(&setting.case(shape, distribution), |progress| {
                let input = match &mut buffers {
                    Some(input) => input,
                    None => {
                        buffers.insert(Input::<K>::new(gpu, distribution, shape, (settings[0], &options))?)
                    }
                };
                if self.is_for_the_fit {
                    return every_kernel::measure(gpu, input, setting, progress);
                }
                measure::launch(gpu, input, setting, self.clock.as_mut(), progress);
                self.variants
                    .map_or(Ok(()), |which| every_kernel::variants(gpu, input, setting, which, progress))
            });
        }
    }
}

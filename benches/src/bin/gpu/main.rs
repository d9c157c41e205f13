//! Times the GPU engine: graph replays over rotated inputs, every result checked before it is timed.
//!
//! Prints rows of `name,key type,segments,length,k,distribution,microseconds`, and lines that start with `#`,
//! the plan of each shape among them. With `--peers` it runs itself and the programs in a folder, and
//! compares their times.
//!
//! ```text
//! gpu --contract nondet --contract det-stable --backend cluster f32,64,131072,2048
//! gpu --contract det --set streaming --portable
//! gpu --peers peers --set routing --set sampling
//! gpu --options each --set variants
//! gpu --job sample --job route --job merge --job accumulate
//! gpu --set prefill --outputs index --options pages+fill+by-index+starts+row-map --lengths causal --all-variants
//! gpu --inner 4096 f32,32768,1000,5
//! gpu --stage-clock f32,1,131072,64
//! gpu --fit random.csv --seconds 60
//! gpu --tune table.json --set indexer --outputs index --options pages+fill --lengths full-on-device --lengths mixed
//! ```

/// Evaluates `$body` with `$key` as the type that a `Dtype` names.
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
mod input;
mod jobs;
mod load;
mod measure;
mod setting;
mod skipped;
mod stage_clock;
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
use every_kernel::{FitFile, Variants};
use input::Input;
use setting::Setting;
use skipped::Skipped;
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
    let writes_a_file = arguments.peers.is_some() || arguments.csv.is_some();
    if writes_a_file && !arguments.alone && arguments.warm.is_none() {
        compare::run(&arguments)
    } else {
        measure_all(&arguments)
    }
}

fn measure_all(arguments: &Arguments) -> Result<(), Box<dyn Error>> {
    let without_counters = load::engine(arguments.device)?;
    let gpu = load::with_counters(without_counters.clone())?;
    if arguments.first_calls {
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
    let fit = arguments.fit.clone().map(|path| FitFile::new(path, arguments.seed()));
    let variants = arguments.variants();
    let mut run = Run { gpu, without_counters, clock, fit, variants, skipped: Skipped::default() };
    for Round { settings, shapes } in arguments.rounds() {
        println!("# lengths {}", settings[0].lengths.name());
        for distribution in arguments.distributions()? {
            println!("# dist {}", distribution.name());
            for &job in &arguments.job {
                for shape in arguments.shapes_of(job) {
                    let measured =
                        jobs::Timed { gpu: &run.gpu, arguments, job, distribution, shape }.measure();
                    run.skipped.unless_done(shape, measured)?;
                }
            }
            for &shape in shapes.iter().filter(|_| arguments.job.is_empty()) {
                let measured = with_key!(shape.dtype, |K| run.shape::<K>(&settings, distribution, shape));
                run.skipped.unless_done(shape, measured)?;
            }
        }
    }
    let wrong = run.skipped.wrong;
    if wrong == 0 { Ok(()) } else { Err(format!("{wrong} results were wrong").into()) }
}

/// What all shapes are measured with.
struct Run {
    gpu: Gpu,
    /// For random calls of full rows. They are made as from Python, where only calls with lengths have
    /// counters.
    without_counters: Gpu,
    clock: Option<StageClock>,
    /// Where the rows go, if every kernel is measured.
    fit: Option<FitFile>,
    /// Which launches are measured besides the planner's.
    variants: Option<Variants>,
    skipped: Skipped,
}

impl Run {
    fn shape<K: BenchKey + DeviceRepr + ValidAsZeroBits>(
        &mut self,
        settings: &[Setting],
        distribution: Distribution,
        shape: Shape,
    ) -> Result<(), Box<dyn Error>> {
        let is_random_and_full = settings[0].is_brief && settings[0].lengths == Lengths::Full;
        let gpu = &if is_random_and_full { &self.without_counters } else { &self.gpu }.clone();
        let options = Vec::from_iter(settings.iter().map(|setting| setting.options));
        let mut input = Input::<K>::new(gpu, distribution, shape, (settings[0], &options))?;
        for &setting in settings {
            if let Some(file) = &mut self.fit {
                file.add(&every_kernel::measure(gpu, &mut input, setting, &mut self.skipped)?)?;
                continue;
            }
            let plan = input.plan(gpu, setting);
            let time = plan
                .and_then(|plan| measure::planned(gpu, &mut input, (setting, &plan), self.clock.as_mut()));
            self.skipped.unless_done(input.case(setting), time)?;
            if let Some(which) = self.variants {
                every_kernel::variants(gpu, &mut input, setting, which, &mut self.skipped)?;
            }
        }
        Ok(())
    }
}

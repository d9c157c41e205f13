//! Times the GPU engine: graph replays over rotated inputs, every result checked before it is timed.
//!
//! Prints rows of `name,key type,segments,length,k,distribution,microseconds`, and lines that start with `#`, the plan of each shape among
//! them. With `--peers` it runs itself and the programs in a folder, and compares their times.
//!
//! ```text
//! gpu --contract nondet --contract det-stable --backend cluster f32,64,131072,2048
//! gpu --contract det --set streaming --portable
//! gpu --peers peers --set routing --set sampling
//! gpu --stage-clock f32,1,131072,64
//! gpu --fit h200.csv
//! ```

mod arguments;
mod check;
mod compare;
mod every_kernel;
mod input;
mod load;
mod measure;
mod setting;
mod stage_clock;

use arguments::Arguments;
use clap::Parser;
use cluster_topk::Gpu;
use cluster_topk::cudarc::driver::sys::CUresult;
use cluster_topk::cudarc::driver::{DeviceRepr, DriverError, ValidAsZeroBits};
use cluster_topk::half::{bf16, f16};
use cluster_topk_benches::bench_key::BenchKey;
use cluster_topk_benches::distribution::Distribution;
use cluster_topk_benches::shape::{Dtype, Shape};
use every_kernel::FitFile;
use input::Input;
use setting::Setting;
use stage_clock::StageClock;
use std::error::Error;
use std::fmt::Display;

fn main() -> Result<(), Box<dyn Error>> {
    let arguments = Arguments::parse();
    match &arguments.peers {
        Some(peers) if !arguments.alone => compare::run(&arguments, peers),
        _ => measure_all(&arguments),
    }
}

fn measure_all(arguments: &Arguments) -> Result<(), Box<dyn Error>> {
    let gpu = load::engine(arguments.device)?;
    if arguments.first_calls {
        load::first_calls(&gpu)?;
        measure::host_cost(&gpu)?;
    }
    let mut gpu = gpu.with_cluster_caps(arguments.caps())?;
    if arguments.dependent_launches {
        gpu = gpu.with_dependent_launches();
    }
    let clock = arguments.stage_clock.then(|| StageClock::new(&gpu)).transpose()?;
    if let Some(clock) = &clock {
        // SAFETY: `Run` keeps the clock for as long as the engine.
        gpu = unsafe { clock.engine(gpu) };
    }
    let mut run =
        Run { gpu, clock, settings: arguments.settings(), fit: arguments.fit.clone().map(FitFile::new) };
    for distribution in arguments.distributions()? {
        println!("# dist {}", distribution.name());
        for shape in arguments.shapes() {
            let measured = match shape.dtype {
                Dtype::U8 => run.shape::<u8>(distribution, shape),
                Dtype::F16 => run.shape::<f16>(distribution, shape),
                Dtype::Bf16 => run.shape::<bf16>(distribution, shape),
                Dtype::I32 => run.shape::<i32>(distribution, shape),
                Dtype::F32 => run.shape::<f32>(distribution, shape),
                Dtype::U64 => run.shape::<u64>(distribution, shape),
                Dtype::F64 => run.shape::<f64>(distribution, shape),
            };
            skip_unserved(shape, measured)?;
        }
    }
    Ok(())
}

/// What all shapes are measured with.
struct Run {
    gpu: Gpu,
    clock: Option<StageClock>,
    settings: Vec<Setting>,
    /// Where the rows go, if every kernel is measured.
    fit: Option<FitFile>,
}

impl Run {
    fn shape<K: BenchKey + DeviceRepr + ValidAsZeroBits>(
        &mut self,
        distribution: Distribution,
        shape: Shape,
    ) -> Result<(), Box<dyn Error>> {
        let gpu = &self.gpu;
        let mut input = Input::<K>::new(gpu, distribution, shape, self.settings[0])?;
        if let Some(file) = &mut self.fit {
            return file.add(every_kernel::measure(gpu, &mut input, self.settings[0])?);
        }
        for &setting in &self.settings {
            let plan = input.plan(gpu, setting);
            let time = plan
                .and_then(|plan| measure::planned(gpu, &mut input, (setting, &plan), self.clock.as_mut()));
            skip_unserved(format_args!("{setting},{shape}"), time.map(|_| ()))?;
        }
        Ok(())
    }
}

/// Prints a note instead of failing if the library has refused a call, or if the GPU has no room for the buffers.
fn skip_unserved(what: impl Display, outcome: Result<(), Box<dyn Error>>) -> Result<(), Box<dyn Error>> {
    let is_out_of_memory = |error: &DriverError| error.0 == CUresult::CUDA_ERROR_OUT_OF_MEMORY;
    match outcome {
        Err(error)
            if error.is::<cluster_topk::Error>() || error.downcast_ref().is_some_and(is_out_of_memory) =>
        {
            println!("# skipped {what}: {error}");
            Ok(())
        }
        other => other,
    }
}

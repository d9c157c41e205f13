//! The agents in the matrix of requests.

use crate::agents::{Agent, configure};
use crate::params::{Prepared, output_widths, prepare};
use cluster_topk::Error;
use cluster_topk_abi::params::KernelParams;
use cluster_topk_emulate::{Fault, Launch, Options, Report, Schedule, launch};
use cluster_topk_tests::check::check;
use cluster_topk_tests::key::TestKey;
use cluster_topk_tests::layout::Layout;
use cluster_topk_tests::request::Request;
use cluster_topk_tests::runner::{Inputs, Outputs, PayloadOut, Runner, values_for};
use std::panic::{AssertUnwindSafe, catch_unwind};

/// Runs requests by one agent in an emulated launch.
pub(crate) struct Emulated {
    pub(crate) agent: &'static Agent,
    pub(crate) schedule: Schedule,
}

impl Runner for Emulated {
    /// # Panics
    ///
    /// When the launch ends in a fault.
    fn run<K: TestKey>(
        &self,
        request: &Request,
        inputs: Inputs<'_, K>,
        out: &mut Outputs<K>,
    ) -> Result<(), Error> {
        match run(self.agent, self.schedule.into(), request, inputs, out) {
            Ok(_) => Ok(()),
            Err(fault) => panic!("{}: {fault}\n  {request:?}", self.agent.name),
        }
    }
}

/// Implements [`Runner`] by a type's method `launch`, with the options that `$options` makes of its schedule. A fault of the launch is a panic, which
/// starts with `$($what)*`.
macro_rules! runs_by_launch {
    ($type:ty, $options:expr, |$own:ident| $($what:tt)*) => {
        impl cluster_topk_tests::runner::Runner for $type {
            /// # Panics
            ///
            /// When the launch ends in a fault.
            fn run<K: cluster_topk_tests::key::TestKey>(
                &self,
                request: &cluster_topk_tests::request::Request,
                inputs: cluster_topk_tests::runner::Inputs<'_, K>,
                out: &mut cluster_topk_tests::runner::Outputs<K>,
            ) -> Result<(), cluster_topk::Error> {
                let $own = self;
                if let Err(fault) = self.launch($options(self.schedule), request, inputs, out) {
                    panic!("{}: {fault}\n  {request:?}", format_args!($($what)*));
                }
                Ok(())
            }
        }
    };
}
pub(crate) use runs_by_launch;

/// Runs a request by an agent, and checks that exactly the slots were written that are to be.
pub(crate) fn run<K: TestKey>(
    agent: &Agent,
    options: Options,
    request: &Request,
    inputs: Inputs<'_, K>,
    out: &mut Outputs<K>,
) -> Result<Report, Box<Fault>> {
    let mut prepared = prepare(request, inputs, out);
    assert!(prepared.max_size <= agent.capacity.into(), "{} for {} keys", agent.name, prepared.max_size);
    let selected = prepared.max_k.min(prepared.max_size) as u32;
    let shape = configure(agent, &mut prepared.params, selected);
    run_prepared(agent.run, shape, prepared, options, request, inputs, out)
}

/// What `launch` did, whose answer is right, or what is wrong: a fault, slots written against the request, or the answer.
pub(crate) fn judge<K: TestKey>(
    request: &Request,
    keys: &[K],
    launch: impl FnOnce(Inputs<'_, K>, &mut Outputs<K>) -> Result<Report, Box<Fault>>,
) -> Result<Report, String> {
    let mut out = Outputs::canaries(request, Layout::of(request, keys.len()).elements);
    let inputs = Inputs { keys, values: &values_for(request, keys.len()) };
    // The runners notice wrong slots by a panic.
    let report = catch_unwind(AssertUnwindSafe(|| launch(inputs, &mut out)));
    let report = report.map_err(|_| "wrong slots".to_owned())?.map_err(|fault| fault.to_string())?;
    check(request, keys, &out).map_err(|mismatch| mismatch.to_string())?;
    Ok(report)
}

/// [`launch_prepared`] for a kernel that takes the parameters of the call.
pub(crate) fn run_prepared<K: TestKey>(
    kernel: unsafe fn(&KernelParams),
    shape: Launch,
    prepared: Prepared,
    options: Options,
    request: &Request,
    inputs: Inputs<'_, K>,
    out: &mut Outputs<K>,
) -> Result<Report, Box<Fault>> {
    if prepared.params.num_segments == 0 {
        return Ok(Report::default());
    }
    launch_prepared((kernel, shape, prepared.params), prepared, options, request, inputs, out)
}

/// Launches a kernel on what has been prepared for it, and checks that exactly the slots were written that are to be.
pub(crate) fn launch_prepared<K: TestKey, P: Copy + 'static>(
    (kernel, shape, params): (unsafe fn(&P), Launch, P),
    mut prepared: Prepared,
    options: Options,
    request: &Request,
    inputs: Inputs<'_, K>,
    out: &mut Outputs<K>,
) -> Result<Report, Box<Fault>> {
    // SAFETY: the launch has the agent's shape, and the parameters describe buffers that live as long.
    let report = launch(&mut prepared.memory, shape, options, move || unsafe { kernel(&params) })?;
    collect(&prepared, request, inputs, out);
    Ok(report)
}

/// A launch of a grid kernel: the kernel, its shape and its parameters.
pub(crate) type Configured = (unsafe fn(&KernelParams), Launch, KernelParams);

/// Runs a request by the two launches that `configure` gives. The first is never cooperative. The report is that of the second, with the sites of both.
pub(crate) fn launch_twice<K: TestKey>(
    configure: impl FnOnce(&mut Prepared) -> [Configured; 2],
    options: Options,
    request: &Request,
    inputs: Inputs<'_, K>,
    out: &mut Outputs<K>,
) -> Result<Report, Box<Fault>> {
    let mut prepared = prepare(request, inputs, out);
    if prepared.params.num_segments == 0 {
        return Ok(Report::default());
    }
    let [(kernel, shape, params), second] = configure(&mut prepared);
    let ordinary = Options { cooperative: false, ..options };
    // SAFETY: the launch has the agent's shape, and the parameters describe buffers that live as long.
    let first = launch(&mut prepared.memory, shape, ordinary, move || unsafe { kernel(&params) })?;
    let mut report = launch_prepared(second, prepared, options, request, inputs, out)?;
    report.sites.extend(first.sites);
    Ok(report)
}

/// Copies what the last launch wrote, and checks that exactly the slots were written that are to be.
pub(crate) fn collect<K: TestKey>(
    prepared: &Prepared,
    request: &Request,
    inputs: Inputs<'_, K>,
    out: &mut Outputs<K>,
) {
    let Prepared { memory, keys_out, values_out, .. } = prepared;
    let (key_bytes, value_bytes) = output_widths(out);
    let layout = Layout::of(request, inputs.keys.len());
    if let Some(buffer) = *keys_out {
        check_slots(request, &layout, memory.written(buffer), key_bytes);
        bytemuck::cast_slice_mut::<K, u8>(&mut out.keys).copy_from_slice(memory.bytes(buffer));
    }
    if let Some(buffer) = *values_out {
        check_slots(request, &layout, memory.written(buffer), value_bytes);
        let bytes = memory.bytes(buffer);
        let to: &mut [u8] = match &mut out.payload {
            PayloadOut::None => &mut [],
            PayloadOut::U32(out) => bytemuck::cast_slice_mut(out),
            PayloadOut::I32(out) => bytemuck::cast_slice_mut(out),
            PayloadOut::I64(out) => bytemuck::cast_slice_mut(out),
            PayloadOut::Values(_, out) => out.as_mut_slice(),
        };
        to.copy_from_slice(bytes);
    }
}

fn check_slots(request: &Request, layout: &Layout, written: &[bool], width: usize) {
    let mut wanted = vec![false; written.len()];
    for (row, segment) in layout.segments.iter().enumerate() {
        let slots = if request.fill { segment.k } else { segment.k.min(segment.len) };
        let first = row * layout.pitch * width;
        if slots > 0 {
            wanted[first..first + slots * width].fill(true);
        }
    }
    let wrong = wanted.iter().zip(written).position(|(wanted, written)| wanted != written);
    assert!(wrong.is_none(), "output byte {wrong:?} is written or not against the request: {request:?}");
}

//! One variant per cause: what was required, what was given, and of which argument.

use cluster_topk_abi::policy::PolicyError;
use cluster_topk_abi::requirement::Contract;
use std::sync::Arc;

mod fallback;
mod names;
mod shard;
pub use fallback::Fallback;
pub use names::{ArgumentName, BufferName};
pub use shard::{ShardError, ShardTerm};

/// Why a request was refused. An error of validation means that nothing was written.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A buffer holds fewer elements than the request may read or write.
    ///
    /// An output needs (segments − 1) × pitch + `k` elements, and with `fill_to_pitch` segments × pitch.
    /// Beside `without_fill` the longest segment counts in place of a larger `k`. That is the declared one:
    /// without `max_length`, a ragged segment counts as long as the key buffer.
    #[error("{buffer} is too short: {required} elements are needed, {given} are there{}", buffer.fill_advice())]
    BufferTooShort {
        /// Which buffer.
        buffer: BufferName,
        /// The number of elements needed.
        required: u128,
        /// The number of elements given.
        given: u128,
    },
    /// Two neighbouring offsets decrease.
    #[error("offsets are not monotone: row {segment} starts at {start} and ends at {end}")]
    OffsetsNotMonotone {
        /// The segment between the two offsets.
        segment: usize,
        /// Its first offset.
        start: i128,
        /// Its second offset.
        end: i128,
    },
    /// An offset is negative or lies beyond the keys.
    #[error("offset {index} is {offset}: offsets of these keys must be from 0 to {limit}")]
    OffsetOutOfRange {
        /// The position in the offset buffer.
        index: usize,
        /// The offset there.
        offset: i128,
        /// The number of keys.
        limit: u64,
    },
    /// A segment of [`Segments::windows`](crate::Segments::windows) begins before the first key or ends
    /// beyond the last, or a row with [`starts`](crate::Segments::starts) does not lie within its pitch.
    #[error("row {segment} holds keys {begin} to {end}: both must be from 0 to {limit}")]
    WindowOutOfRange {
        /// Which segment.
        segment: usize,
        /// Its begin.
        begin: i128,
        /// Its end.
        end: i128,
        /// The number of keys, of the buffer or of a pitch.
        limit: u64,
    },
    /// A number lies outside the bounds that were stated for it, or outside what its type allows.
    #[error("{argument}{} is {value}: it must be from {lo} to {hi}", of_segment(*.segment))]
    OutOfBounds {
        /// Which number.
        argument: ArgumentName,
        /// The segment it belongs to, where there is one number per segment.
        segment: Option<usize>,
        /// The smallest value allowed.
        lo: i128,
        /// The largest value allowed.
        hi: i128,
        /// The value given.
        value: i128,
    },
    /// A contract chosen at run time combines a tie-break toward an index with less than
    /// [`GpuToGpu`](crate::requirement::Determinism::GpuToGpu).
    #[error("the contract ({contract}) is invalid: a tie-break by index requires gpu_to_gpu")]
    IllegalContract {
        /// The contract.
        contract: Contract,
    },
    /// The bounds stated at run time are invalid: the upper one is outside 0..=2^31 − 1 or below the lower
    /// one.
    #[error(
        "the bounds of {argument} are {lo} and {hi}: the upper one must be from 0 to 2147483647, and not below the lower one"
    )]
    BadBounds {
        /// Which number the bounds are for.
        argument: ArgumentName,
        /// The lower bound given.
        lo: i128,
        /// The upper bound given.
        hi: i128,
    },
    /// The rows of an output would overlap, or those of a mask or page table do not cover the longest
    /// segment.
    #[error("{argument} is {given}: it must be at least {required}, the elements that a row may need{}", argument.fill_advice())]
    PitchTooSmall {
        /// Which pitch.
        argument: ArgumentName,
        /// The elements that a row may need.
        required: u64,
        /// The pitch given.
        given: u64,
    },
    /// The element stride is 0.
    #[error("the element stride is 0: it must be at least 1")]
    ZeroStride,
    /// Several rows have deferred lengths and no [`pitch`](crate::Segments::pitch), and the key buffer has
    /// not exactly rows × the upper bound of the lengths elements.
    #[error(
        "the key buffer has {elements} elements, but {rows} rows of up to {bound} keys: state the distance between \
         the rows with `.pitch(…)`"
    )]
    PitchMissing {
        /// The elements of the key buffer.
        elements: usize,
        /// The number of rows.
        rows: u64,
        /// The upper bound of their lengths.
        bound: u64,
    },
    /// A [`MaskBits`](crate::MaskBits) was made for rows of another length.
    #[error(
        "the mask was made for {mask} keys, but {} {keys}: make a `MaskBits` of that length, and for \
         a chunk of a row one of the chunk alone",
        .segment.map_or("a row may have".to_owned(), |row| format!("row {row} has"))
    )]
    MaskLength {
        /// The segment, where each has its own length.
        segment: Option<usize>,
        /// The length of the mask, in keys.
        mask: usize,
        /// The length of the segment, or its stated maximum.
        keys: usize,
    },
    /// An [`Accumulator`](crate::merging::Accumulator) got chunks with ids and without. The columns that
    /// stand for the ids of some could be the ids of others.
    #[error(
        "this chunk has {}: all chunks must have ids, or none",
        if *.has_ids { "ids, but the earlier ones had none" } else { "no ids, but the earlier ones had" }
    )]
    MixedIds {
        /// Whether the refused chunk has ids.
        has_ids: bool,
    },
    /// The groups of a [`GroupedRouter`](crate::routing::GroupedRouter) would differ in size.
    #[error("{experts} experts do not make {groups} groups of one size")]
    UnequalGroups {
        /// The number of experts.
        experts: u32,
        /// The number of groups.
        groups: u32,
    },
    /// A parameter of [`sampling`](crate::sampling), or [`next_n`](crate::Segments::next_n), lies outside its
    /// range.
    #[error("{argument}{} is {value}: it must {required}", of_segment(*.segment))]
    BadParameter {
        /// Which parameter.
        argument: ArgumentName,
        /// The row it belongs to, where there is one number per row.
        segment: Option<usize>,
        /// Its range, in words.
        required: &'static str,
        /// The value given, as it prints.
        value: String,
    },
    /// Logits, keys to be sparsified, or the chunk of an accumulator are segments of another form than rows
    /// of one length that the host knows.
    #[error(
        "this call takes rows of one length: write `Segments::rows(&keys, rows, length)` with a plain length"
    )]
    NotRows,
    /// An array has fewer axes than the one to select along.
    #[error("there is no axis {axis}: the number of axes is {axes}, and numbering starts at 0")]
    NoSuchAxis {
        /// The axis asked for.
        axis: usize,
        /// How many there are.
        axes: usize,
    },
    /// A slice does not fit the array that it is to be taken of.
    #[error("the slice {slice} does not fit an array of shape {shape:?}")]
    BadSlice {
        /// The slice, as it prints.
        slice: String,
        /// The array's shape.
        shape: Vec<usize>,
    },
    /// An array has gaps, or its rows are reversed or not evenly spaced.
    #[error(
        "the array of shape {shape:?} has gaps or an unusual order of axes: write \
         `Segments::array_slice(&whole, s![…])` for a part of an array, or `&array.as_standard_layout()` \
         for a copy"
    )]
    ArrayLayout {
        /// The array's shape.
        shape: Vec<usize>,
    },
    /// More segments than one launch can have.
    #[error("{given} rows are too many: at most {limit}{}", at_width(*.cluster_width))]
    TooManySegments {
        /// The number of segments given, or 2^127 − 1 if it is larger.
        given: u128,
        /// The largest number, (2^31 − 1) / cluster width.
        limit: u64,
        /// The thread blocks that work on one segment.
        cluster_width: u32,
    },
    /// A buffer does not start at a multiple of its elements' alignment.
    #[error("{buffer} starts at address {address:#x}: the address must be a multiple of {required}")]
    Unaligned {
        /// Which buffer.
        buffer: BufferName,
        /// Where it starts.
        address: u64,
        /// The alignment needed, in bytes.
        required: usize,
    },
    /// An output shares memory with an input or with another output.
    #[error("{first} and {second} share memory")]
    Overlap {
        /// One of the two.
        first: BufferName,
        /// The other.
        second: BufferName,
    },
    /// Every launch of the request needs a workspace in device memory, and it was given none.
    #[error(
        "this request needs a workspace of {required} bytes: pass a `u8` device buffer of that size to `Request::workspace`"
    )]
    WorkspaceMissing {
        /// Bytes with which it runs. `Request::workspace_bytes` says more if faster kernels need more.
        required: u64,
    },
    /// There is no CUDA driver on this machine.
    #[error("no CUDA driver was found on this machine; `Env::cpu()` and `Env::best_available()` need none")]
    NoDriver,
    /// The CUDA driver knows no device of that number.
    #[error("there is no CUDA device {ordinal}: the number of devices is {count}, and numbering starts at 0")]
    NoDevice {
        /// The device asked for.
        ordinal: usize,
        /// How many there are.
        count: usize,
    },
    /// The engine, or the backend that was forced, does not run on that architecture.
    #[error("compute capability {capability} is not supported: {reason}")]
    UnsupportedArchitecture {
        /// The device's compute capability.
        capability: String,
        /// What is missing, and what would help.
        reason: String,
    },
    /// This version of the GPU engine does not serve the request.
    #[error("the GPU engine cannot serve this request: {reason}")]
    Unsupported {
        /// What is missing, and what would help.
        reason: String,
    },
    /// [`ClusterCaps`](crate::gpu::ClusterCaps) with a field outside its range.
    #[error("these caps of the cluster backend are not usable: {fault}")]
    BadClusterCaps {
        /// The first field that is wrong, and its range.
        fault: PolicyError,
    },
    /// A buffer belongs to another context than the engine's stream.
    #[error("{buffer} belongs to another device or context than the engine's stream")]
    WrongDevice {
        /// Which buffer.
        buffer: BufferName,
    },
    /// A buffer of cust's was borrowed by a scope of another stream than the engine's.
    #[error("{buffer} was borrowed by a scope that waits for another stream than the engine's")]
    WrongStream {
        /// Which buffer.
        buffer: BufferName,
    },
    /// A stream that another library made lies on another device, or in a context of its own, which the
    /// engine cannot share.
    #[error(
        "the stream belongs to another device, or to another context than the device's primary one, which \
         the CUDA runtime, cudarc and `cust::context::Context` use"
    )]
    NotPrimaryContext,
    /// The engine's stream, or the stream that a buffer was allocated on, is the per-thread default stream.
    /// Its handle stands for another stream on each thread, so the order in which the buffer is used and
    /// freed is unknown.
    #[error(
        "{} is the per-thread default stream, which is another stream on each thread: use `CudaContext::new_stream` or `default_stream`",
        .buffer.map_or("the engine's stream".to_owned(), |buffer| format!("the stream that {buffer} was allocated on"))
    )]
    PerThreadStream {
        /// The buffer; none where it is the engine's own stream.
        buffer: Option<BufferName>,
    },
    /// The engine's stream, or the stream that a buffer was allocated on, is being captured into a CUDA
    /// graph, which would keep neither the buffers nor the kernels alive.
    #[error(
        "the stream is being captured into a CUDA graph, which keeps no buffer alive: the unsafe `Request::capture` leaves that to you"
    )]
    Capturing,
    /// [`Request::capture`](crate::Request::capture) was called while the engine's stream was not being
    /// captured.
    #[error(
        "the engine's stream is not being captured into a CUDA graph: begin a capture, or call `Request::run`"
    )]
    NotCapturing,
    /// The stream is capturing while cudarc tracks the buffers' events, which a capture cannot wait for.
    #[error(
        "the stream is being captured while its context tracks events: call \
         `CudaContext::disable_event_tracking` before the buffers are made"
    )]
    TrackedUnderCapture,
    /// This build of the library carries no device code.
    #[error("this build carries no device code; {remedy}")]
    DeviceCodeMissing {
        /// What to do about it.
        remedy: &'static str,
    },
    /// The stream is capturing and the kernels are not loaded yet.
    #[error(
        "the stream is being captured and these kernels are not loaded yet: call `Request::prepare` before the capture begins"
    )]
    NotPrepared,
    /// A call into the CUDA driver failed (feature `gpu`).
    #[cfg(feature = "gpu")]
    #[error("{call} failed: {code} ({message})")]
    Driver {
        /// The driver's function.
        call: &'static str,
        /// The driver's error name.
        code: String,
        /// The driver's explanation.
        message: String,
        /// The error as cudarc has it.
        source: cudarc::driver::DriverError,
    },
    /// An error that only sharded calls return.
    #[error(transparent)]
    Shard(#[from] ShardError),
    /// The worker threads could not be started.
    #[error("no pool of {threads} threads could be started: {source}")]
    ThreadPool {
        /// The number of threads asked for.
        threads: usize,
        /// The reason the system gave.
        source: ThreadPoolError,
    },
    /// The CUDA driver is older than the device code needs on this GPU. Versions are the driver's numbers:
    /// 11080 for CUDA 11.8.
    #[error("the driver supports CUDA {}, and this GPU needs one for CUDA {} or newer", cuda(*.found), cuda(*.required))]
    DriverTooOld {
        /// The newest CUDA that the driver supports.
        found: u32,
        /// The oldest that is enough.
        required: u32,
    },
    /// No cubin runs, and the driver's compiler for PTX is missing, disabled or too old, or has failed.
    #[error(
        "the driver cannot compile PTX ({code}): it needs its library `libnvidia-ptxjitcompiler`, and \
         `CUDA_DISABLE_PTX_JIT` and `CUDA_DISABLE_JIT` unset"
    )]
    Jit {
        /// The driver's error name.
        code: String,
    },
    /// [`Request::fill_to_pitch`](crate::Request::fill_to_pitch) was called beside `without_fill`.
    #[error("`fill_to_pitch` has nothing to fill the rows with: leave `without_fill` out")]
    FillMissing,
    /// The CPU engine cannot allocate the scratch memory that the call may need. Nothing is written.
    #[error(
        "the CPU engine cannot allocate {bytes} bytes of scratch memory: select fewer items or from shorter rows at a time"
    )]
    OutOfMemory {
        /// What was asked for. For a selection that is an upper bound of what all threads need.
        bytes: u64,
    },
    /// The segments of a call with [packed](crate::packing) results are not ragged.
    #[error("packed results are those of ragged rows: write `Segments::ragged(&keys, &offsets)`")]
    NotRagged,
    /// The driver would have to compile the kernels for sm_90, and supports no CUDA 12.5. Such a driver makes
    /// machine code that gives wrong results. Nothing is written.
    #[error(
        "the driver for CUDA {} compiles the kernels wrongly for this GPU, and would have to compile them, since {fallback}: {}",
        cuda(*.found), .fallback.remedy()
    )]
    FaultyCompiler {
        /// The newest CUDA that the driver supports: 12040 for 12.4.
        found: u32,
        /// Why no cubin runs.
        fallback: Fallback,
    },
}

/// Why a pool of threads could not be started. Two are equal if they read the same.
#[derive(Clone, Debug, thiserror::Error)]
#[error(transparent)]
pub struct ThreadPoolError(pub(crate) Arc<dyn core::error::Error + Send + Sync>);

impl PartialEq for ThreadPoolError {
    fn eq(&self, other: &Self) -> bool {
        self.to_string() == other.to_string()
    }
}
impl Eq for ThreadPoolError {}

fn cuda(version: u32) -> String {
    format!("{}.{}", version / 1000, version % 1000 / 10)
}

fn of_segment(segment: Option<usize>) -> String {
    segment.map(|segment| format!(" of row {segment}")).unwrap_or_default()
}

/// Why fewer segments are allowed than on the CPU.
fn at_width(cluster_width: u32) -> String {
    if cluster_width > 1 { format!(" at cluster width {cluster_width}") } else { String::new() }
}

//! An interpreter that runs the library's compiled PTX on the emulated GPU.
//!
//! Each emulated thread executes a kernel one instruction at a time, so the compiler's output and the inline
//! assembly are tested without a GPU. The interpreter follows the PTX ISA, but supports only the instructions
//! that the library's kernels use. [`Module::parse`] rejects any other.
//!
//! ```
//! use cluster_topk_emulate::{Launch, Memory, Options, Schedule, Use, launch};
//! use cluster_topk_emulated_ptx::Module;
//!
//! let text = "
//! .visible .entry double(.param .align 8 .b8 double_param_0[8])
//! {
//!     .reg .b32 %r<3>;
//!     .reg .b64 %rd<2>;
//!     ld.param.b64 %rd1, [double_param_0+0];
//!     ld.global.u32 %r1, [%rd1];
//!     add.s32 %r2, %r1, %r1;
//!     st.global.u32 [%rd1], %r2;
//!     ret;
//! }";
//! let module = Module::parse(text)?;
//! let kernel = module.kernel("double").expect("it is there").clone();
//! let mut memory = Memory::new();
//! let number = memory.add("number", Use::Scratch, &21u32.to_le_bytes());
//! let parameter = memory.address(number).to_le_bytes();
//! let shape = Launch { blocks: 1, threads: 1, cluster_width: 1, shared_bytes: 0 };
//! launch(&mut memory, shape, Options::new(Schedule::nth(0)), move || kernel.run(&parameter)).expect("no fault");
//! assert_eq!(memory.bytes(number), 42u32.to_le_bytes());
//! # Ok::<(), cluster_topk_emulated_ptx::ParseError>(())
//! ```

mod arithmetic;
mod instruction;
mod parse;
mod path;
mod profile;
mod registers;
mod run;
mod text;

use instruction::{Instruction, Operation};
pub use profile::{Profile, profile};
use std::fmt;
use std::sync::Arc;

/// The kernels of a module.
#[derive(Clone, Debug)]
pub struct Module(Vec<Kernel>);

impl Module {
    /// Parses a module's PTX.
    ///
    /// # Errors
    ///
    /// Fails at the first unsupported statement.
    pub fn parse(text: &str) -> Result<Self, ParseError> {
        text::entries(text)?.iter().map(parse::kernel).collect::<Result<_, _>>().map(Self)
    }

    /// Returns the kernel named `name`, if the module has one.
    #[must_use]
    pub fn kernel(&self, name: &str) -> Option<&Kernel> {
        self.0.iter().find(|kernel| &*kernel.name == name)
    }
}

/// A parsed kernel. Clones share the code.
#[derive(Clone)]
pub struct Kernel {
    name: Arc<str>,
    code: Arc<[Instruction]>,
    registers: usize,
    basic_blocks: usize,
    /// For each stage marker, the index of the next instruction and the stage's name.
    stages: Arc<[(usize, Box<str>)]>,
    /// The size of the kernel's only parameter, in bytes.
    pub parameter_bytes: usize,
    /// The maximum number of threads per block, from `.maxntid`.
    pub max_threads: u32,
    /// The number of blocks that an SM has registers for, from `.minnctapersm`.
    pub min_blocks: u32,
    /// The required number of blocks per cluster, if `.reqnctapercluster` fixes it.
    pub cluster_width: Option<u32>,
}

impl Kernel {
    /// Returns the name of the kernel's `.entry`.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns whether the first instruction is an unconditional `griddepcontrol.wait`, which waits for the
    /// previous kernels.
    #[must_use]
    pub fn waits_first(&self) -> bool {
        matches!(
            self.code.first(),
            Some(Instruction { guard: (registers::ZERO, _), operation: Operation::WaitForPrevious, .. })
        )
    }

    /// Executes the kernel as the current emulated thread, so it must be called inside a launch. `parameter`
    /// holds the bytes of the kernel's only parameter.
    pub fn run(&self, parameter: &[u8]) {
        run::run(self, parameter);
    }
}

impl fmt::Debug for Kernel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Kernel").field("name", &self.name).finish_non_exhaustive()
    }
}

/// A PTX statement that the interpreter does not support.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ParseError {
    line: u32,
    what: String,
}

impl fmt::Display for ParseError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "line {}: unknown: {}", self.line, self.what)
    }
}

impl std::error::Error for ParseError {}

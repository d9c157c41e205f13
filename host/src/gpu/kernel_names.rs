//! The names of kernels. Of most there is one for each key width.

/// A kernel, by its module and its entry point.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct KernelName {
    pub(crate) module: &'static str,
    pub(crate) entry: &'static str,
}

/// The name of a kernel for keys of `$width`: `kernel_for!(width, "grid-tile", "grid_tile")` is `grid_tile_32` of the module `grid-tile-32` for 32 bits.
/// A suffix of the entry point may follow.
macro_rules! kernel_for {
    (@name $bits:literal, $module:literal, $entry:literal $(, $suffix:literal)*) => {
        $crate::gpu::kernel_names::KernelName {
            module: concat!($module, "-", $bits),
            entry: concat!($entry, "_", $bits $(, $suffix)*),
        }
    };
    ($width:expr, $($name:literal),*) => {
        match $width {
            KeyWidth::W8 => kernel_for!(@name 8, $($name),*),
            KeyWidth::W16 => kernel_for!(@name 16, $($name),*),
            KeyWidth::W32 => kernel_for!(@name 32, $($name),*),
            KeyWidth::W64 => kernel_for!(@name 64, $($name),*),
        }
    };
}

pub(super) use kernel_for;

//! Host and device memory, and the buffer types that the library accepts.
//!
//! Each engine works on one kind of memory, and all argument types are generic over that kind. To move a call
//! from the CPU to a GPU, you only change the engine and the buffers. Passing a buffer in the wrong kind of
//! memory is a compile error.

pub(crate) use sealed::Sealed;
mod sealed {
    pub trait Sealed {}
}

/// A kind of memory, such as host or device memory, with its types for borrowed buffers.
///
/// This trait is sealed.
pub trait Memory: sealed::Sealed + Copy + core::fmt::Debug + 'static {
    /// A read-only view of elements of type `T` in this memory.
    type View<'a, T: Copy + 'a>: Copy + 'a;
    /// A mutable view of elements of type `T` in this memory.
    type ViewMut<'a, T: Copy + 'a>: 'a;
    /// The name of this kind of memory in error messages and plans.
    const NAME: &'static str;

    /// Returns the number of elements in a view.
    fn view_len<'a, T: Copy + 'a>(view: &Self::View<'a, T>) -> usize;
    /// Returns the number of elements in a mutable view.
    fn view_mut_len<'a, T: Copy + 'a>(view: &Self::ViewMut<'a, T>) -> usize;
    /// Reinterprets a view as bytes.
    fn bytes<'a, T: bytemuck::Pod + 'a>(view: Self::View<'a, T>) -> Self::View<'a, u8>;
    /// Reinterprets a mutable view as bytes.
    fn bytes_mut<'a, T: bytemuck::Pod + 'a>(view: Self::ViewMut<'a, T>) -> Self::ViewMut<'a, u8>;
    /// Reinterprets a mutable view as elements of type `U`, which must have the same size and alignment as
    /// `T`.
    #[doc(hidden)]
    fn cast_mut<'a, T: bytemuck::Pod, U: bytemuck::Pod>(view: Self::ViewMut<'a, T>) -> Self::ViewMut<'a, U>;
}

/// Ordinary CPU memory, which holds slices, vectors and arrays.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HostMemory;
impl sealed::Sealed for HostMemory {}
impl Memory for HostMemory {
    type View<'a, T: Copy + 'a> = &'a [T];
    type ViewMut<'a, T: Copy + 'a> = &'a mut [T];
    const NAME: &'static str = "host memory";

    fn view_len<'a, T: Copy + 'a>(view: &&'a [T]) -> usize {
        view.len()
    }
    fn view_mut_len<'a, T: Copy + 'a>(view: &&'a mut [T]) -> usize {
        view.len()
    }
    fn bytes<'a, T: bytemuck::Pod + 'a>(view: &'a [T]) -> &'a [u8] {
        bytemuck::must_cast_slice(view)
    }
    fn bytes_mut<'a, T: bytemuck::Pod + 'a>(view: &'a mut [T]) -> &'a mut [u8] {
        bytemuck::must_cast_slice_mut(view)
    }
    fn cast_mut<'a, T: bytemuck::Pod, U: bytemuck::Pod>(view: Self::ViewMut<'a, T>) -> Self::ViewMut<'a, U> {
        bytemuck::must_cast_slice_mut(view)
    }
}

/// A buffer that the library can read, such as `&[T]`, `&Vec<T>` or `&[T; N]`.
///
/// You can implement this trait for your own buffer type by returning a view of its elements:
///
/// ```
/// use cluster_topk::memory::{HostMemory, Input};
/// use cluster_topk::prelude::*;
///
/// struct Matrix {
///     columns: usize,
///     elements: Vec<f32>,
/// }
/// impl<'a> Input<'a> for &'a Matrix {
///     type Elem = f32;
///     type Memory = HostMemory;
///     fn into_view(self) -> &'a [f32] {
///         &self.elements
///     }
/// }
///
/// let scores = Matrix { columns: 3, elements: vec![0.1, 0.9, 0.4, 0.9, 0.7, 0.2] };
/// let mut best = [0.0; 2];
/// max_keys(Segments::rows(&scores, 2, scores.columns), 1, &mut best).run(&Env::cpu())?;
/// assert_eq!(best, [0.9, 0.9]);
/// # Ok::<(), cluster_topk::Error>(())
/// ```
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a buffer that can be read",
    label = "expected a borrowed buffer",
    note = "pass a borrowed slice, vector or array of plain numbers, for example `&keys`",
    note = "for a buffer of one number write `&[number]`; elements that are not `Copy` cannot be read by an engine"
)]
pub trait Input<'a> {
    /// The element type.
    type Elem: Copy + 'a;
    /// The kind of memory that holds the buffer.
    type Memory: Memory;
    /// Converts the buffer into the view that the engine reads.
    fn into_view(self) -> <Self::Memory as Memory>::View<'a, Self::Elem>;
}

/// A buffer that the library can write, such as `&mut [T]`, `&mut Vec<T>` or `&mut [T; N]`.
///
/// A vector is written in place and never grows, so it must already have the required length. You can
/// implement this trait for your own buffer type in the same way as [`Input`].
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a buffer that can be written",
    label = "expected an exclusively borrowed buffer",
    note = "pass a mutably borrowed slice, vector or array of plain numbers, for example `&mut out`"
)]
pub trait Output<'a> {
    /// The element type.
    type Elem: Copy + 'a;
    /// The kind of memory that holds the buffer.
    type Memory: Memory;
    /// Converts the buffer into the mutable view that the engine writes.
    fn into_view_mut(self) -> <Self::Memory as Memory>::ViewMut<'a, Self::Elem>;
}

/// Implements [`Input`] and [`Output`] for references to each buffer type. The brackets before a type hold
/// any generic parameters that it needs besides `T`.
macro_rules! host_buffers {
    ($([$($generics:tt)*] $buffer:ty;)*) => {$(
        impl<'a, T: Copy + 'a, $($generics)*> Input<'a> for &'a $buffer {
            type Elem = T;
            type Memory = HostMemory;
            fn into_view(self) -> &'a [T] {
                self
            }
        }
        impl<'a, T: Copy + 'a, $($generics)*> Output<'a> for &'a mut $buffer {
            type Elem = T;
            type Memory = HostMemory;
            fn into_view_mut(self) -> &'a mut [T] {
                self
            }
        }
    )*};
}
host_buffers! {
    [] [T];
    [] Vec<T>;
    [const N: usize] [T; N];
}

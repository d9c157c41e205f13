//! Creates segments from ndarray arrays (feature `ndarray`).

use super::Segments;
use crate::error::Error;
use crate::key::Key;
use crate::memory::HostMemory;
use ndarray::{ArrayRef, ArrayView, Dimension, SliceArg, SliceInfoElem};

impl<'a, K: Key> Segments<'a, K, HostMemory, usize> {
    /// Treats the last axis of an ndarray array or view as the segments. Requires the `ndarray` feature.
    ///
    /// ```
    /// use cluster_topk::prelude::*;
    /// use ndarray::{Array2, array};
    ///
    /// let scores = array![[0.1f32, 0.9, 0.4, 0.9], [0.7, 0.2, 0.8, 0.3]];
    /// let mut indices = vec![0u32; 2 * 3];
    /// max_indices(Segments::array(&scores)?, 3, &mut indices).run(&Env::cpu())?;
    /// let indices = Array2::from_shape_vec((2, 3), indices)?;
    /// assert_eq!(indices, array![[1, 3, 2], [2, 0, 3]]);
    ///
    /// // Select the best row of each column. The transposed view is not copied.
    /// let mut best = vec![0u32; 4];
    /// max_indices(Segments::array(&scores.t())?, 1, &mut best).run(&Env::cpu())?;
    /// assert_eq!(best, [1, 0, 1, 0]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    ///
    /// Returns [`Error::ArrayLayout`] unless the elements occupy one contiguous block of memory, the rows are
    /// evenly spaced, and no axis is reversed. A slice that only drops whole rows at either end meets these
    /// conditions.
    ///
    /// For a slice with gaps, use [`array_slice`](Self::array_slice). The engine borrows one contiguous block
    /// of memory, but a view does not borrow its gaps, so other code could be writing to them.
    pub fn array<D: Dimension>(array: &'a ArrayRef<K, D>) -> Result<Self, Error> {
        Self::from_view(array.as_slice_memory_order(), array.view())
    }

    /// Treats the last axis of `array.slice(slice)` as the segments. Requires the `ndarray` feature.
    ///
    /// The slice may have gaps, and nothing is copied.
    ///
    /// ```
    /// use cluster_topk::prelude::*;
    /// use ndarray::{array, s};
    ///
    /// // The logits of two sequences at two positions. Only the last position is used.
    /// let logits = array![[[9.0f32, 0.0, 0.0], [0.1, 0.2, 0.7]], [[9.0, 0.0, 0.0], [0.3, 0.6, 0.1]]];
    /// let mut tokens = [0usize; 2];
    /// max_indices(Segments::array_slice(&logits, s![.., -1, ..])?, 1, &mut tokens).run(&Env::cpu())?;
    /// assert_eq!(tokens, [2, 1]);
    /// # Ok::<(), cluster_topk::Error>(())
    /// ```
    ///
    /// # Errors
    ///
    /// Returns [`Error::BadSlice`] if the slice does not fit the array. Returns [`Error::ArrayLayout`] if
    /// `array` itself has gaps, if an axis of the slice is reversed, or if its rows are not evenly spaced.
    pub fn array_slice<D: Dimension>(
        array: &'a ArrayRef<K, D>,
        slice: impl SliceArg<D>,
    ) -> Result<Self, Error> {
        // Check the slice here, because ndarray would panic if it did not fit.
        if slice.in_ndim() != array.ndim() || !slice_fits_shape(slice.as_ref(), array.shape()) {
            let slice = Vec::from_iter(slice.as_ref().iter().map(ToString::to_string)).join(", ");
            return Err(Error::BadSlice { slice: format!("[{slice}]"), shape: array.shape().to_vec() });
        }
        Self::from_view(array.as_slice_memory_order(), array.slice(slice))
    }

    /// Describes the last axis of `view` as rows. `memory` is the contiguous block that contains the view, or
    /// `None` if the array has gaps.
    fn from_view<D: Dimension>(memory: Option<&'a [K]>, view: ArrayView<'_, K, D>) -> Result<Self, Error> {
        let shape = view.shape();
        // An array without axes is one row of one key.
        let (&length, outer_shape) = shape.split_last().unwrap_or((&1, &[]));
        let row_count = outer_shape.iter().product::<usize>();
        if view.is_empty() {
            return Ok(Segments::rows(&[], row_count, length));
        }
        let layout_error = || Error::ArrayLayout { shape: shape.to_vec() };
        let last_axis = outer_shape.len();
        let mut element_stride = 1;
        let mut pitch = length;
        // The outer axes are merged from the inside out, and must form evenly spaced rows. This is the number
        // of rows in the axes that have been merged so far.
        let mut merged_rows = 1;
        // Skip the axes of size 1, whose strides are never used and may have any value.
        for axis in (0..shape.len()).rev().filter(|&axis| shape[axis] > 1) {
            // A reversed axis has a negative stride, which `Segments` cannot describe.
            let axis_stride = usize::try_from(view.strides()[axis]).map_err(|_| layout_error())?;
            if axis == last_axis {
                element_stride = axis_stride;
                continue;
            }
            if merged_rows == 1 {
                pitch = axis_stride;
            } else if axis_stride != pitch * merged_rows {
                return Err(layout_error());
            }
            merged_rows *= shape[axis];
        }
        let memory = memory.ok_or_else(layout_error)?;
        let start = (view.as_ptr().addr() - memory.as_ptr().addr()) / size_of::<K>();
        Ok(Segments::rows(&memory[start..], row_count, length).pitch(pitch).element_stride(element_stride))
    }
}

/// Returns whether every index and range of `slice` is valid for its axis of `shape`. The caller must check
/// that the numbers of axes match.
#[inline]
fn slice_fits_shape(slice: &[SliceInfoElem], shape: &[usize]) -> bool {
    slice.iter().filter(|element| !element.is_new_axis()).zip(shape).all(|(element, &length)| {
        let length = length as isize;
        match *element {
            SliceInfoElem::Index(index) => (-length..length).contains(&index),
            SliceInfoElem::Slice { start, end, step } => {
                // An open end needs no check, so 0 stands in for it.
                step != 0 && [start, end.unwrap_or(0)].iter().all(|index| (-length..=length).contains(index))
            }
            SliceInfoElem::NewAxis => true,
        }
    })
}

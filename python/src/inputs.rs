//! The input arrays of a call other than its keys, such as lengths, masks and page tables. They are converted
//! or copied if necessary, and kept alive until the call has been made.
//!
//! [`CallInputs`] imports the arrays and owns them. The [jobs](crate::jobs) keep their keys there too. It
//! returns untyped [`Buffer`]s, or a [`RowTable`] for a mask or a page table.

use crate::argument::{Argument, Object};
use crate::array::{Array, Device, Dims};
use crate::buffer::{BorrowableMemory, Buffer};
use crate::dtype::{self, with_type};
use crate::framework::{ContiguousArray, Framework};
use cluster_topk::args::{Argument as _, DeferredSequence, LIMIT, LoweredArg};
use cluster_topk::{KeyType, Mask, PageTable, try_filled_vec};
use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;
use pyo3::types::{PyDict, PyInt, PyList, PyTuple};

/// The dtypes that an array argument may have, and which of them must be converted.
#[derive(Clone, Copy)]
pub(crate) struct DtypeRule {
    /// The dtypes that the user may pass.
    accepted: &'static [KeyType],
    /// The dtypes that the engine reads without a conversion.
    engine_readable: &'static [KeyType],
    /// The dtype to which lists, and arrays that the engine cannot read, are converted.
    convert_to: KeyType,
}

impl DtypeRule {
    pub(crate) const INTEGERS: Self = Self {
        accepted: dtype::INTEGER_DTYPES,
        engine_readable: dtype::INTEGER_DTYPES,
        convert_to: KeyType::I64,
    };
    /// Integers that are read as 64-bit patterns, such as seeds, so their signedness does not matter.
    pub(crate) const RAW_64_BITS: Self =
        Self { engine_readable: &[KeyType::I64, KeyType::U64], ..Self::INTEGERS };
    /// Integers that are read as int64. uint64 is rejected, because the conversion could wrap around.
    pub(crate) const INT64: Self = Self {
        accepted: &[
            KeyType::I64,
            KeyType::I32,
            KeyType::I16,
            KeyType::I8,
            KeyType::U32,
            KeyType::U16,
            KeyType::U8,
        ],
        engine_readable: &[KeyType::I64],
        convert_to: KeyType::I64,
    };
    /// Positions in an array. Only three dtypes are read without a conversion, because the code for each one
    /// is compiled for every key type. uint64 is among them, because converting it to int64 could wrap
    /// around.
    pub(crate) const OFFSETS: Self =
        Self { engine_readable: &[KeyType::I64, KeyType::I32, KeyType::U64], ..Self::INTEGERS };
    /// Indices or ids, with one of the dtypes that a selection can return.
    pub(crate) const INDICES: Self = Self { accepted: dtype::INDEX_DTYPES, ..Self::INTEGERS };
    /// Numbers of any dtype, which are converted to float32.
    pub(crate) const FLOAT32: Self =
        Self { accepted: &KeyType::ALL, engine_readable: &[KeyType::F32], convert_to: KeyType::F32 };
}

/// The dtypes of a packed mask, in which each *word* holds the bits of 32 keys.
const MASK_WORD_DTYPES: &[KeyType] = &[KeyType::I32, KeyType::U32];

/// Describes the keys that a mask applies to: an array of this `shape`, with rows along `dim`.
#[derive(Clone, Copy)]
pub(crate) struct MaskedKeys<'s, 'py> {
    pub(crate) shape: &'s [usize],
    pub(crate) dim: usize,
    /// The call's keyword arguments, already checked. They may say where each row begins.
    pub(crate) options: Option<&'s Bound<'py, PyDict>>,
}

impl MaskedKeys<'_, '_> {
    /// Returns whether an option says where each row begins. A packed mask may then have any width, and no
    /// row may have more keys than the mask has bits for.
    fn has_row_starts(self) -> PyResult<bool> {
        for name in ["starts", "offsets", "begins"] {
            if let Some(options) = self.options
                && options.get_item(name)?.is_some_and(|option| !option.is_none())
            {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// A mask or a page table, which is a two-dimensional array. Each row of keys uses the table row with the
/// same index, unless there is a `row_map`, or all rows of keys share one table row.
#[derive(Clone, Copy)]
pub(crate) struct RowTable {
    elements: Buffer,
    /// The number of elements in a row of the table.
    width: usize,
    /// The distance in elements between the table's rows. `None` if all rows of keys share a single row.
    pitch: Option<usize>,
    /// For each row of keys, the index of its row in the table.
    row_map: Option<Buffer>,
}

impl RowTable {
    /// Returns a placeholder table for any number of rows. See [`Buffer::unbounded`].
    pub(crate) fn unbounded(self) -> Self {
        Self { elements: self.elements.unbounded(), row_map: self.row_map.map(Buffer::unbounded), ..self }
    }

    /// Returns the table for a call that omits the first `rows` rows of keys.
    pub(crate) fn skip_rows(self, rows: usize) -> Self {
        match self.row_map {
            Some(map) => Self { row_map: Some(map.skip(rows)), ..self },
            None => Self { elements: self.elements.skip(rows * self.pitch.unwrap_or(0)), ..self },
        }
    }

    pub(crate) const fn width(self) -> usize {
        self.width
    }

    /// Returns the number of keys that one row of this mask has bits for, but at most the library's maximum
    /// row length.
    pub(crate) fn max_masked_keys(self) -> usize {
        self.width.saturating_mul(32).min(LIMIT as usize)
    }

    /// Widens the table's rows to at least `min_width` elements. No memory is added, so the table must be a
    /// [placeholder](Self::unbounded).
    pub(crate) fn with_min_width(self, min_width: usize) -> Self {
        let width = self.width.max(min_width);
        Self { width, pitch: self.pitch.map(|pitch| pitch.max(width)), ..self }
    }

    /// Borrows the table as a mask.
    ///
    /// # Safety
    ///
    /// The table's elements and its row map must meet the conditions of [`BorrowableMemory::borrow_input`].
    /// The elements must be 32-bit words, as they are in a table from [`CallInputs::import_mask`].
    pub(crate) unsafe fn as_mask<'a, M: BorrowableMemory>(self) -> Mask<'a, M> {
        // SAFETY: the caller guarantees that the words stay readable in `M`. int32 words can be read as
        // `u32`.
        let words = unsafe { M::borrow_input::<u32>(self.elements) };
        let mask = match self.pitch {
            Some(pitch) => Mask::rows_with_pitch(words, self.width, pitch),
            None => Mask::shared(words),
        };
        let Some(map) = self.row_map else { return mask };
        // SAFETY: the caller guarantees that the row map stays readable in `M`, and `T` is its dtype.
        with_type!(map.dtype, T in integers => mask.row_map(unsafe { M::borrow_input::<T>(map) }))
    }

    /// Borrows the table as a page table.
    ///
    /// # Safety
    ///
    /// The table's elements and its row map must meet the conditions of [`BorrowableMemory::borrow_input`].
    pub(crate) unsafe fn as_page_table<'a, M: BorrowableMemory>(self) -> PageTable<'a, M> {
        let Self { elements, width, row_map, .. } = self;
        let table = with_type!(elements.dtype, T in integers => {
            // SAFETY: the caller guarantees that the elements stay readable in `M`, and `T` is their dtype.
            PageTable::rows(unsafe { M::borrow_input::<T>(elements) }, width)
        });
        let Some(map) = row_map else { return table };
        // SAFETY: the caller guarantees that the row map stays readable in `M`, and `T` is its dtype.
        with_type!(map.dtype, T in integers => table.row_map(unsafe { M::borrow_input::<T>(map) }))
    }
}

/// Converts an argument such as `k` or the row length to a [`LoweredArg`], which has the same Rust type
/// whether it holds a scalar or an array of any integer dtype. If `per_row` is given, it has one value for
/// each row, and its bounds are declared as `0..=max`. Otherwise every row gets the value `max`.
///
/// # Safety
///
/// `per_row` must meet the conditions of [`BorrowableMemory::borrow_input`].
pub(crate) unsafe fn lower_with_max<'a, M: BorrowableMemory>(
    per_row: Option<Buffer>,
    max: usize,
) -> LoweredArg<'a, M> {
    // SAFETY: the caller guarantees that `per_row` stays readable in `M`.
    unsafe { lower_with_bounds(per_row, 0, max) }
}

/// Works like [`lower_with_max`], but declares the bounds of `per_row` as `min..=max`.
///
/// # Safety
///
/// `per_row` must meet the conditions of [`BorrowableMemory::borrow_input`].
pub(crate) unsafe fn lower_with_bounds<'a, M: BorrowableMemory>(
    per_row: Option<Buffer>,
    min: usize,
    max: usize,
) -> LoweredArg<'a, M> {
    let Some(per_row) = per_row else { return max.lower() };
    with_type!(per_row.dtype, T in integers => {
        // SAFETY: the caller guarantees that `per_row` stays readable in `M`, and `T` is its dtype.
        DeferredSequence::new(unsafe { M::borrow_input::<T>(per_row) }).bounds(min..=max).lower()
    })
}

/// Returns `batch_shape` with a last dimension of `length` appended.
pub(crate) fn append_dim(batch_shape: &[usize], length: usize) -> Dims {
    batch_shape.iter().copied().chain([length]).collect()
}

/// Returns the number of elements in an array of this shape, saturating at `usize::MAX`.
pub(crate) fn element_count(shape: &[usize]) -> usize {
    shape.iter().fold(1, |count, &length| count.saturating_mul(length))
}

fn is_list_or_tuple(object: &Object<'_>) -> bool {
    object.is_instance_of::<PyList>() || object.is_instance_of::<PyTuple>()
}

/// Reads a list or tuple of exactly `count` Python `int`s, or returns `None` for anything else.
///
/// This avoids creating an array. For a short list, a framework takes longer to create one than a small
/// selection takes on the CPU.
fn extract_int_list(list: &Object<'_>, count: usize) -> Option<Vec<i64>> {
    if !is_list_or_tuple(list) || list.len().ok()? != count {
        return None;
    }
    let mut numbers = try_filled_vec(0, count).ok()?;
    for (i, number) in numbers.iter_mut().enumerate() {
        *number = list.get_item(i).ok()?.cast_exact::<PyInt>().ok()?.extract().ok()?;
    }
    Some(numbers)
}

/// Returns whether an argument is an array or a list, rather than a scalar.
///
/// Trying to read a scalar would not tell them apart, because Python also converts an array of one element to
/// a scalar, by copying it from its device.
pub(crate) fn is_array(argument: &Argument<'_>) -> PyResult<bool> {
    let value = &argument.value;
    // Since NumPy 2.6, NumPy's scalars have `__dlpack__` too. Only arrays have `__len__`.
    Ok(is_list_or_tuple(value)
        || value.hasattr(pyo3::intern!(value.py(), "__dlpack__"))?
            && value.hasattr(pyo3::intern!(value.py(), "__len__"))?)
}

/// Imports the input arrays of one call, and keeps them alive. The buffers that its methods return are valid
/// until it is dropped.
pub(crate) struct CallInputs<'f, 'py> {
    pub(crate) framework: &'f Framework<'py>,
    arrays: Vec<Array<'py>>,
    /// The contents of lists that [`extract_int_list`] has read without creating an array.
    int_lists: Vec<Vec<i64>>,
}

impl<'f, 'py> CallInputs<'f, 'py> {
    pub(crate) const fn new(framework: &'f Framework<'py>) -> Self {
        Self { framework, arrays: Vec::new(), int_lists: Vec::new() }
    }

    pub(crate) fn keep_alive(&mut self, array: Array<'py>) {
        self.arrays.push(array);
    }

    /// Returns whether `output` overlaps any array that `self` keeps alive so far. For an input that was
    /// converted or copied, only the copy counts, because the engine never reads the original.
    pub(crate) fn overlaps(&self, output: Buffer) -> bool {
        self.arrays.iter().filter_map(|array| array.buffer).any(|input| input.overlaps(output))
    }

    /// Keeps `array` alive, or a copy if it is not contiguous, and returns its memory.
    pub(crate) fn keep_contiguous(&mut self, array: Array<'py>) -> PyResult<Buffer> {
        let ContiguousArray { array, buffer } = self.framework.make_contiguous(array)?;
        self.keep_alive(array);
        Ok(buffer)
    }

    /// Imports an array, or converts a list to one, without keeping it alive. A broadcast array is not
    /// expanded yet, so that the caller can reject a wrong shape before a large copy is made.
    pub(crate) fn import_array_or_list(
        &self,
        argument: &Argument<'py>,
        dtypes: DtypeRule,
    ) -> PyResult<Array<'py>> {
        let array = if is_list_or_tuple(&argument.value) {
            self.framework.array_from_list(argument, dtypes.convert_to)?
        } else {
            argument.value.clone()
        };
        self.framework.import(argument.name, array, dtypes.accepted)
    }

    /// Returns the elements of `array` in a contiguous buffer of a dtype that the engine reads, copying them
    /// if necessary. Keeps that buffer alive.
    pub(crate) fn convert_for_engine(&mut self, array: Array<'py>, dtypes: DtypeRule) -> PyResult<Buffer> {
        let is_readable = dtypes.engine_readable.contains(&array.dtype);
        self.keep_contiguous(if is_readable {
            array
        } else {
            self.framework.convert_dtype(&array, dtypes.convert_to)?
        })
    }

    /// Imports an array or list that must have the given `shape`, and converts it for the engine.
    pub(crate) fn import_with_shape(
        &mut self,
        argument: Argument<'py>,
        shape: &[usize],
        dtypes: DtypeRule,
    ) -> PyResult<Buffer> {
        // The CPU engine can read a flat list of integers from a `Vec`, which saves creating an array. Moving
        // the `Vec` into `int_lists` does not move its elements.
        if let (Device::Cpu, KeyType::I64, &[count]) = (self.framework.device, dtypes.convert_to, shape)
            && let Some(numbers) = extract_int_list(&argument.value, count)
        {
            let address = numbers.as_ptr().expose_provenance();
            self.int_lists.push(numbers);
            return Ok(Buffer { address, len: count, dtype: KeyType::I64 });
        }
        let array = self.import_array_or_list(&argument, dtypes)?;
        array.check_shape(shape)?;
        self.convert_for_engine(array, dtypes)
    }

    /// Imports a boolean array with one flag for each row, and returns the flags as bytes.
    pub(crate) fn import_flags(
        &mut self,
        argument: Argument<'py>,
        batch_shape: &[usize],
    ) -> PyResult<Buffer> {
        let value = self.framework.view_bools_as_bytes(&argument)?;
        let bytes = self.framework.import(argument.name, value, &[KeyType::U8])?;
        bytes.check_shape(batch_shape)?;
        self.keep_contiguous(bytes)
    }

    /// Imports an array with one value for each row, or a zero-dimensional array whose value all rows share.
    /// Returns the buffer, and whether the value is shared.
    pub(crate) fn import_per_row_or_shared(
        &mut self,
        argument: Argument<'py>,
        batch_shape: &[usize],
        dtypes: DtypeRule,
    ) -> PyResult<(Buffer, bool)> {
        let array = self.import_array_or_list(&argument, dtypes)?;
        let is_shared = array.shape.is_empty();
        array.check_shape(if is_shared { &[] } else { batch_shape })?;
        Ok((self.convert_for_engine(array, dtypes)?, is_shared))
    }

    /// Imports a mask, and packs it if it consists of booleans. The optional `row_map` says which row of the
    /// mask each row of keys uses.
    pub(crate) fn import_mask(
        &mut self,
        (mask, row_map): (Argument<'py>, Option<Argument<'py>>),
        batch_shape: &[usize],
        keys: MaskedKeys<'_, 'py>,
    ) -> PyResult<RowTable> {
        let words = match self.try_import_packed_mask(&mask, keys)? {
            Some(words) => words,
            None => {
                let packed = self.framework.mask_words(&mask.value, keys, row_map.is_some())?;
                if packed.is_instance_of::<PyTuple>() {
                    return self.import_overlapping_mask(packed.extract()?, batch_shape);
                }
                self.framework.import(mask.name, packed, MASK_WORD_DTYPES)?
            }
        };
        // All rows of keys share a one-dimensional mask.
        let is_shared = words.shape.len() == 1;
        let row_map = self.import_row_map(&words, is_shared, row_map, batch_shape)?;
        let width = words.shape.last().copied().unwrap_or(1);
        // A slice of a wider buffer is read in place.
        if let (false, Some(elements), Some(pitch)) = (is_shared, words.buffer, words.row_pitch()) {
            self.keep_alive(words);
            return Ok(RowTable { elements, width, pitch: Some(pitch), row_map });
        }
        Ok(RowTable {
            elements: self.keep_contiguous(words)?,
            width,
            pitch: (!is_shared).then_some(width),
            row_map,
        })
    }

    /// Imports `mask` if it is already packed and its width is clearly valid, so that no Python code needs to
    /// run. Returns `None` for any other mask, which [`Framework::mask_words`] then packs or checks.
    fn try_import_packed_mask(
        &self,
        mask: &Argument<'py>,
        keys: MaskedKeys<'_, 'py>,
    ) -> PyResult<Option<Array<'py>>> {
        let Ok(words) = self.framework.import(mask.name, mask.value.clone(), MASK_WORD_DTYPES) else {
            return Ok(None);
        };
        let Some(&width) = words.shape.last() else { return Ok(None) };
        let needed = keys.shape.get(keys.dim).map_or(1, |length| length.div_ceil(32));
        Ok((width == needed || keys.has_row_starts()?).then_some(words))
    }

    /// Imports the `Overlapping` mask of `_arguments/shifted.py`, in which row `i` consists of the `width`
    /// words from `words[first_words[i]]` on. It becomes a table with a pitch of one word, so that table row
    /// `j` begins at word `j`, and `first_words` can serve as the row map.
    fn import_overlapping_mask(
        &mut self,
        (words, first_words, width): (Object<'py>, Object<'py>, usize),
        batch_shape: &[usize],
    ) -> PyResult<RowTable> {
        let row_map =
            self.import_with_shape(Argument::new("mask", first_words), batch_shape, DtypeRule::INTEGERS)?;
        let elements = self.keep_contiguous(self.framework.import("mask", words, MASK_WORD_DTYPES)?)?;
        Ok(RowTable { elements, width, pitch: Some(1), row_map: Some(row_map) })
    }

    /// Imports a page table. The optional `row_map` says which row of the table each row of keys uses.
    pub(crate) fn import_page_table(
        &mut self,
        (table, row_map): (Argument<'py>, Option<Argument<'py>>),
        batch_shape: &[usize],
    ) -> PyResult<RowTable> {
        let table = self.import_array_or_list(&table, DtypeRule::INTEGERS)?;
        let is_shared = false;
        let row_map = self.import_row_map(&table, is_shared, row_map, batch_shape)?;
        let width = table.shape.last().copied().unwrap_or(1);
        Ok(RowTable { elements: self.keep_contiguous(table)?, width, pitch: Some(width), row_map })
    }

    /// Imports the row map of `table`, if there is one, and checks the table's shape. A table that
    /// `is_shared` is not checked. Any other table must have two dimensions if it has a row map, and
    /// otherwise a row for each row of keys.
    fn import_row_map(
        &mut self,
        table: &Array<'py>,
        is_shared: bool,
        row_map: Option<Argument<'py>>,
        batch_shape: &[usize],
    ) -> PyResult<Option<Buffer>> {
        match &row_map {
            _ if is_shared => {}
            None => table.check_shape(&append_dim(batch_shape, table.shape.last().copied().unwrap_or(1)))?,
            Some(_) if table.shape.len() == 2 => {}
            Some(map) => {
                let name = table.name;
                let shape = &table.shape;
                let map = map.name;
                let text = format!("{name} has the shape {shape:?}: with {map} it must have two dimensions");
                return Err(PyValueError::new_err(text));
            }
        }
        row_map.map(|map| self.import_with_shape(map, batch_shape, DtypeRule::INTEGERS)).transpose()
    }
}

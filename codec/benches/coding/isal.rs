//! Bindings to Intel's erasure coding library (ISA-L), loaded at run time if it is installed.

use std::ffi::{CStr, c_int, c_uchar, c_void};

use cairn_codec::{Coder, Layout};

/// File name of the library in Debian's `libisal2` package.
const LIBRARY: &CStr = c"libisal.so.2";
/// Size of ISA-L's lookup table for one coefficient.
const TABLE_BYTES: usize = 32;

/// `void ec_init_tables(int k, int rows, unsigned char *a, unsigned char *gftbls)`
type InitTables = unsafe extern "C" fn(c_int, c_int, *mut c_uchar, *mut c_uchar);
/// `void ec_encode_data(int len, int k, int rows, unsigned char *gftbls, unsigned char **data, unsigned char **coding)`
type EncodeData = unsafe extern "C" fn(c_int, c_int, c_int, *mut c_uchar, *mut *mut c_uchar, *mut *mut c_uchar);

/// An ISA-L encoder that uses Cairn's coefficients, so that both produce the same code cells.
pub(crate) struct Isal {
    encode_data: EncodeData,
    tables: Vec<u8>,
    data: usize,
    code: usize,
}

impl Isal {
    /// Loads the library. Returns `None` if it is not installed.
    pub(crate) fn load(coder: &Coder) -> Option<Self> {
        let (init_tables, encode_data) = (symbol(c"ec_init_tables")?, symbol(c"ec_encode_data")?);
        // SAFETY: these functions have had these signatures since ISA-L 2.0, the soname pins the ABI, and the library
        // is never unloaded.
        #[allow(unsafe_code)]
        let (init_tables, encode_data) = unsafe {
            (
                std::mem::transmute::<*mut c_void, InitTables>(init_tables),
                std::mem::transmute::<*mut c_void, EncodeData>(encode_data),
            )
        };
        let (data, code) = (coder.layout().data(), coder.layout().code());
        let mut coefficients = coefficients(coder);
        let mut tables = vec![0; TABLE_BYTES * data * code];
        // SAFETY: the call reads M x N coefficients and writes 32 bytes for each; both buffers have those sizes.
        #[allow(unsafe_code)]
        unsafe {
            init_tables(to_c_int(data), to_c_int(code), coefficients.as_mut_ptr(), tables.as_mut_ptr());
        }
        Some(Self { encode_data, tables, data, code })
    }

    /// Fills the code cells of a full row.
    pub(crate) fn encode(&mut self, data: &[&[u8]], code: &mut [&mut [u8]]) {
        let length = data.first().map_or(0, |cell| cell.len());
        assert!(data.len() == self.data && code.len() == self.code, "the number of cells must match the layout");
        let lengths = data.iter().map(|cell| cell.len()).chain(code.iter().map(|cell| cell.len()));
        assert!(lengths.into_iter().all(|cell| cell == length), "all cells must have the same length");
        let mut data: Vec<*mut c_uchar> = data.iter().map(|cell| cell.as_ptr().cast_mut()).collect();
        let mut code: Vec<*mut c_uchar> = code.iter_mut().map(|cell| cell.as_mut_ptr()).collect();
        let (tables, sizes) = (self.tables.as_mut_ptr(), [length, self.data, self.code].map(to_c_int));
        // SAFETY: the call reads N cells and the tables, and writes M cells. Each cell has `length` bytes, as checked
        // above. The data cells are not modified, although the C signature is not `const`.
        #[allow(unsafe_code)]
        unsafe {
            (self.encode_data)(sizes[0], sizes[1], sizes[2], tables, data.as_mut_ptr(), code.as_mut_ptr());
        }
    }
}

/// Returns the address of a function in the library, which stays loaded.
fn symbol(name: &CStr) -> Option<*mut c_void> {
    // SAFETY: both names are NUL-terminated, and loading runs only the library's own initializers.
    #[allow(unsafe_code)]
    let address = unsafe {
        let library = libc::dlopen(LIBRARY.as_ptr(), libc::RTLD_NOW);
        if library.is_null() {
            return None;
        }
        libc::dlsym(library, name.as_ptr())
    };
    (!address.is_null()).then_some(address)
}

/// Returns the coder's coefficient matrix, obtained by encoding N unit vectors.
fn coefficients(coder: &Coder) -> Vec<u8> {
    let layout: &Layout = coder.layout();
    let unit = |chunk: usize| (0..layout.data()).map(|place| u8::from(place == chunk)).collect::<Vec<u8>>();
    let data: Vec<Vec<u8>> = (0..layout.data()).map(unit).collect();
    let mut coefficients = vec![0; layout.code() * layout.data()];
    let inputs: Vec<&[u8]> = data.iter().map(Vec::as_slice).collect();
    let mut outputs: Vec<&mut [u8]> = coefficients.chunks_exact_mut(layout.data()).collect();
    coder.encode(&inputs, &mut outputs);
    coefficients
}

fn to_c_int(size: usize) -> c_int {
    c_int::try_from(size).expect("a cell is at most 4 MiB")
}

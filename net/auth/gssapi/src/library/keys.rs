//! Copies the keys of one principal into a keytab in memory.
//!
//! An acceptor that is given a principal tries only the key with the ticket's version. One without a principal tries
//! all keys of its keytab, so that must have no others.

use std::{
    ffi::{CStr, CString, c_uint},
    mem::MaybeUninit,
    ptr::null_mut,
    sync::atomic::{AtomicU64, Ordering},
};

use super::{Handle, Library};

/// Keytabs in memory are found by their names, in the whole process.
static COPIES: AtomicU64 = AtomicU64::new(0);

/// `krb5_keyblock`
#[repr(C)]
struct Key {
    magic: i32,
    encryption_type: i32,
    length: c_uint,
    contents: *mut u8,
}

/// `krb5_keytab_entry`
#[repr(C)]
pub(super) struct KeytabEntry {
    magic: i32,
    principal: Handle,
    timestamp: i32,
    version: c_uint,
    key: Key,
}

struct OpenKeytab<'a> {
    library: &'a Library,
    configuration: Handle,
    handle: Handle,
}

impl<'a> OpenKeytab<'a> {
    fn new(library: &'a Library, configuration: Handle, name: &CStr) -> Option<Self> {
        let mut handle = null_mut();
        // SAFETY: see the head of the parent module.
        let code = unsafe { (library.krb5_kt_resolve)(configuration, name.as_ptr(), &mut handle) };
        (code == 0).then(|| Self {
            library,
            configuration,
            handle,
        })
    }

    /// A key that cannot be read or copied is left out, and so admits nobody.
    fn copy_keys(&self, principal: &CStr, to: &Self) {
        let Self {
            library,
            configuration,
            handle,
        } = *self;
        let mut wanted = null_mut();
        let mut cursor = null_mut();
        let mut entry = MaybeUninit::<KeytabEntry>::uninit();
        // SAFETY: see the head of the parent module. An entry is read only after the library has filled it, and the
        // other keytab copies it before its release.
        unsafe {
            if (library.krb5_parse_name)(configuration, principal.as_ptr(), &mut wanted) != 0 {
                return;
            }
            if (library.krb5_kt_start_seq_get)(configuration, handle, &mut cursor) == 0 {
                while (library.krb5_kt_next_entry)(configuration, handle, entry.as_mut_ptr(), &mut cursor) == 0 {
                    let entry = entry.assume_init_mut();
                    if (library.krb5_principal_compare)(configuration, entry.principal, wanted) != 0 {
                        (library.krb5_kt_add_entry)(configuration, to.handle, entry);
                    }
                    (library.krb5_free_keytab_entry_contents)(configuration, entry);
                }
                (library.krb5_kt_end_seq_get)(configuration, handle, &mut cursor);
            }
            (library.krb5_free_principal)(configuration, wanted);
        }
    }
}

impl Drop for OpenKeytab<'_> {
    fn drop(&mut self) {
        // SAFETY: it is open, and its configuration outlives it.
        unsafe { (self.library.krb5_kt_close)(self.configuration, self.handle) };
    }
}

impl Library {
    /// Runs `work` with the name of a keytab that has only the keys of `principal`. That keytab ends with its last user.
    /// `None` if the library cannot open one of the two.
    pub(crate) fn with_keys_of<T>(&self, principal: &CStr, keytab: &CStr, work: impl FnOnce(&CStr) -> T) -> Option<T> {
        let name = format!("MEMORY:millrace-{}", COPIES.fetch_add(1, Ordering::Relaxed));
        let name = CString::new(name).expect("it has no zero byte");
        self.with_configuration(|configuration| {
            let copy = OpenKeytab::new(self, configuration, &name)?;
            OpenKeytab::new(self, configuration, keytab)?.copy_keys(principal, &copy);
            Some(work(&name))
        })
    }
}

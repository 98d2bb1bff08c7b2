//! MIT's library, loaded at run time, behind safe functions. The declarations follow RFC 2744 and
//! MIT's `gssapi_ext.h` and `krb5.h`. The library is never unloaded.
//!
//! Every call gets pointers to live values of the declared types, or null where the library takes
//! that for a default. It keeps none of them but those to statics. Whatever it allocates has an
//! owner here, which releases it once.

mod keys;

use std::{
    ffi::{CStr, CString, c_char, c_int, c_uint, c_void},
    mem,
    ptr::{NonNull, null, null_mut},
    slice,
    sync::OnceLock,
    time::Duration,
};

use self::keys::KeytabEntry;
use crate::{
    error::{CallFailure, GssError},
    messages::KERBEROS_OID,
};

const FILE: &CStr = c"libgssapi_krb5.so.2";
/// The first code of the table `krb5_err.et`.
const CODE_BASE: u32 = 0x96c7_3a00;
/// The bits of a major status that are errors. The others are remarks.
const ERROR_BITS: u32 = 0xffff_0000;
const NO_CREDENTIALS: u32 = 7 << 16;
const INTEGRITY_FLAG: u32 = 32;
const MAJOR_STATUS: c_int = 1;
const MINOR_STATUS: c_int = 2;
/// Longest text of the library in an error, characters. It can quote a stranger's ticket.
const DETAIL_MAX: usize = 300;

static LOADED: OnceLock<Library> = OnceLock::new();

type Handle = *mut c_void;
type Release = unsafe extern "C" fn(*mut u32, *mut Handle) -> u32;

#[repr(C)]
struct Buffer {
    length: usize,
    value: *const u8,
}

impl Buffer {
    fn of(bytes: &[u8]) -> Self {
        Self {
            length: bytes.len(),
            value: bytes.as_ptr(),
        }
    }
}

#[repr(C)]
pub(crate) struct Oid {
    length: u32,
    elements: *const u8,
}

// SAFETY: it points to static bytes that nothing writes.
unsafe impl Sync for Oid {}

const fn oid(bytes: &'static [u8]) -> Oid {
    Oid {
        length: bytes.len() as u32,
        elements: bytes.as_ptr(),
    }
}

static KERBEROS: Oid = oid(KERBEROS_OID);
/// Names of the form `kafka/host@REALM`.
pub(crate) static PRINCIPAL: Oid = oid(b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x02\x01");
/// Names of the form `kafka@host`.
pub(crate) static HOST_SERVICE: Oid = oid(b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x01\x04");

#[repr(C)]
struct OidSet {
    count: usize,
    elements: *const Oid,
}

#[repr(C)]
struct StoreEntry {
    key: *const c_char,
    value: *const c_char,
}

#[repr(C)]
struct Store {
    count: u32,
    elements: *const StoreEntry,
}

/// `gss_cred_usage_t`
#[derive(Clone, Copy)]
pub(crate) enum Usage {
    Initiate = 1,
    Accept = 2,
}

macro_rules! functions {
    ($($name:ident($($Argument:ty),*) $(-> $Result:ty)?;)+) => {
        pub(crate) struct Library {
            $($name: unsafe extern "C" fn($($Argument),*) $(-> $Result)?,)+
        }

        impl Library {
            fn open() -> Result<Self, String> {
                // SAFETY: the name ends with a zero, and MIT's initialisers ask nothing of the caller.
                let library = found(unsafe { libc::dlopen(FILE.as_ptr(), libc::RTLD_NOW | libc::RTLD_LOCAL) })?;
                Ok(Self {$(
                    // SAFETY: the name ends with a zero, and a function of that name has this signature.
                    $name: unsafe {
                        let address = found(libc::dlsym(library, concat!(stringify!($name), "\0").as_ptr().cast()))?;
                        mem::transmute::<Handle, unsafe extern "C" fn($($Argument),*) $(-> $Result)?>(address)
                    },
                )+})
            }
        }
    };
}

functions! {
    gss_import_name(*mut u32, *const Buffer, *const Oid, *mut Handle) -> u32;
    gss_display_name(*mut u32, Handle, *mut Buffer, *mut *const Oid) -> u32;
    gss_acquire_cred_from(
        *mut u32, Handle, u32, *const OidSet, c_int, *const Store, *mut Handle, *mut *const OidSet, *mut u32
    ) -> u32;
    gss_init_sec_context(
        *mut u32, Handle, *mut Handle, Handle, *const Oid, u32, u32, Handle, *const Buffer, *mut *const Oid,
        *mut Buffer, *mut u32, *mut u32
    ) -> u32;
    gss_accept_sec_context(
        *mut u32, *mut Handle, Handle, *const Buffer, Handle, *mut Handle, *mut *const Oid, *mut Buffer, *mut u32,
        *mut u32, *mut Handle
    ) -> u32;
    gss_wrap(*mut u32, Handle, c_int, u32, *const Buffer, *mut c_int, *mut Buffer) -> u32;
    gss_unwrap(*mut u32, Handle, *const Buffer, *mut Buffer, *mut c_int, *mut u32) -> u32;
    gss_display_status(*mut u32, u32, c_int, *const Oid, *mut u32, *mut Buffer) -> u32;
    gss_release_buffer(*mut u32, *mut Buffer) -> u32;
    gss_release_name(*mut u32, *mut Handle) -> u32;
    gss_release_cred(*mut u32, *mut Handle) -> u32;
    gss_delete_sec_context(*mut u32, *mut Handle, *mut Buffer) -> u32;
    krb5_init_context(*mut Handle) -> i32;
    krb5_free_context(Handle);
    krb5_get_default_realm(Handle, *mut *mut c_char) -> i32;
    krb5_free_default_realm(Handle, *mut c_char);
    krb5_cc_resolve(Handle, *const c_char, *mut Handle) -> i32;
    krb5_cc_destroy(Handle, Handle) -> i32;
    krb5_parse_name(Handle, *const c_char, *mut Handle) -> i32;
    krb5_principal_compare(Handle, Handle, Handle) -> c_uint;
    krb5_free_principal(Handle, Handle);
    krb5_kt_resolve(Handle, *const c_char, *mut Handle) -> i32;
    krb5_kt_close(Handle, Handle) -> i32;
    krb5_kt_start_seq_get(Handle, Handle, *mut Handle) -> i32;
    krb5_kt_next_entry(Handle, Handle, *mut KeytabEntry, *mut Handle) -> i32;
    krb5_kt_end_seq_get(Handle, Handle, *mut Handle) -> i32;
    krb5_kt_add_entry(Handle, Handle, *mut KeytabEntry) -> i32;
    krb5_free_keytab_entry_contents(Handle, *mut KeytabEntry) -> i32;
}

/// The result of `dlopen` or `dlsym`, or the loader's error.
fn found(address: Handle) -> Result<Handle, String> {
    if !address.is_null() {
        return Ok(address);
    }
    // SAFETY: `dlerror` returns null, or a string that lasts until this thread's next call of the loader.
    let text = unsafe { NonNull::new(libc::dlerror()).map(|start| CStr::from_ptr(start.as_ptr())) };
    Err(text.unwrap_or(FILE).to_string_lossy().into_owned())
}

/// A handle of the library, or null.
struct Owned {
    handle: Handle,
    release: Release,
}

impl Owned {
    fn null(release: Release) -> Self {
        let handle = null_mut();
        Self { handle, release }
    }
}

impl Drop for Owned {
    fn drop(&mut self) {
        if !self.handle.is_null() {
            // SAFETY: the handle is of the kind that this function releases.
            unsafe { (self.release)(&mut 0, &mut self.handle) };
        }
    }
}

pub(crate) struct Name(Owned);

pub(crate) struct Credentials(Owned);

/// The session key of one login.
pub(crate) struct Context {
    library: &'static Library,
    handle: Handle,
}

// SAFETY: MIT's contexts belong to no thread, but only one may use a context at a time.
unsafe impl Send for Context {}
// SAFETY: every use needs `&mut self`.
unsafe impl Sync for Context {}

/// A ticket that the library has verified.
pub(crate) struct Accepted {
    pub(crate) context: Context,
    pub(crate) client: Vec<u8>,
    /// Empty unless the client has asked the broker to prove who it is.
    pub(crate) proof: Vec<u8>,
    pub(crate) lifetime: Duration,
}

impl Library {
    /// Loads the library, unless an earlier call has.
    pub(crate) fn get() -> Result<&'static Self, GssError> {
        if let Some(library) = Self::loaded() {
            return Ok(library);
        }
        let library = Self::open().map_err(|detail| GssError::Library { detail })?;
        Ok(LOADED.get_or_init(|| library))
    }

    pub(crate) fn loaded() -> Option<&'static Self> {
        LOADED.get()
    }

    /// Runs a function that takes a minor status and may fill a buffer. Returns a copy of that buffer.
    fn call(&self, call: &'static str, run: impl FnOnce(&mut u32, &mut Buffer) -> u32) -> Result<Vec<u8>, CallFailure> {
        let mut minor = 0;
        let mut major = 0;
        let output = self.filled(|buffer| major = run(&mut minor, buffer));
        if major == 0 {
            return Ok(output);
        }
        // The library keeps the text of an error for the thread that has caused it.
        let text = match minor {
            0 => self.status_text(major, MAJOR_STATUS),
            _ => self.status_text(minor, MINOR_STATUS),
        };
        let text = String::from_utf8_lossy(&text);
        let printable = text
            .chars()
            .map(|letter| if letter.is_control() { '?' } else { letter });
        Err(CallFailure {
            call,
            code: minor.wrapping_sub(CODE_BASE),
            lacks_credentials: major & ERROR_BITS == NO_CREDENTIALS,
            detail: printable.take(DETAIL_MAX).collect(),
        })
    }

    fn filled(&self, fill: impl FnOnce(&mut Buffer)) -> Vec<u8> {
        let mut buffer = Buffer {
            length: 0,
            value: null(),
        };
        fill(&mut buffer);
        if buffer.value.is_null() {
            return Vec::new();
        }
        // SAFETY: the library has allocated `length` bytes there, which are copied before their release.
        unsafe {
            let bytes = slice::from_raw_parts(buffer.value, buffer.length).to_vec();
            (self.gss_release_buffer)(&mut 0, &mut buffer);
            bytes
        }
    }

    fn status_text(&self, status: u32, kind: c_int) -> Vec<u8> {
        // SAFETY: see the head of this file. Any status is allowed.
        self.filled(|text| _ = unsafe { (self.gss_display_status)(&mut 0, status, kind, null(), &mut 0, text) })
    }

    pub(crate) fn name(&self, text: &str, form: &'static Oid) -> Result<Name, CallFailure> {
        let mut name = Owned::null(self.gss_release_name);
        // SAFETY: see the head of this file. The library copies the text.
        self.call("gss_import_name", |minor, _| unsafe {
            (self.gss_import_name)(minor, &Buffer::of(text.as_bytes()), form, &mut name.handle)
        })?;
        Ok(Name(name))
    }

    /// Finds the keys or tickets of `name`, or of the default principal. `places` are the entries of
    /// a credential store, such as `keytab`. For an initiator with a keytab, this may ask the KDC.
    pub(crate) fn credentials(
        &self,
        name: Option<&Name>,
        usage: Usage,
        places: &[(&'static CStr, CString)],
    ) -> Result<Credentials, CallFailure> {
        let entries = Vec::from_iter(places.iter().map(|(key, value)| StoreEntry {
            key: key.as_ptr(),
            value: value.as_ptr(),
        }));
        let store = Store {
            count: entries.len() as u32,
            elements: entries.as_ptr(),
        };
        let store: *const Store = if entries.is_empty() { null() } else { &store };
        let mechanisms = OidSet {
            count: 1,
            elements: &KERBEROS,
        };
        let name = name.map_or(null_mut(), |name| name.0.handle);
        let mut found = Owned::null(self.gss_release_cred);
        // SAFETY: see the head of this file. `entries` and `places` outlive the call.
        self.call("gss_acquire_cred_from", |minor, _| unsafe {
            let handle = &mut found.handle;
            let usage = usage as c_int;
            (self.gss_acquire_cred_from)(
                minor,
                name,
                0,
                &mechanisms,
                usage,
                store,
                handle,
                null_mut(),
                null_mut(),
            )
        })?;
        Ok(Credentials(found))
    }

    /// Makes a client's first message, for which it may ask the KDC. It delegates nothing, and asks
    /// for no proof, so that one call completes the context.
    pub(crate) fn initiate(
        &'static self,
        own: &Credentials,
        service: &Name,
    ) -> Result<(Context, Vec<u8>), CallFailure> {
        let mut context = Context::null(self);
        // SAFETY: see the head of this file.
        let message = self.call("gss_init_sec_context", |minor, message| unsafe {
            (self.gss_init_sec_context)(
                minor,
                own.0.handle,
                &mut context.handle,
                service.0.handle,
                &KERBEROS,
                INTEGRITY_FLAG,
                0,
                null_mut(),
                null(),
                null_mut(),
                message,
                null_mut(),
                null_mut(),
            )
        })?;
        Ok((context, message))
    }

    /// Verifies a client's first message. One that needs a further call, as in DCE's style, fails.
    pub(crate) fn accept(&'static self, own: &Credentials, message: &[u8]) -> Result<Accepted, CallFailure> {
        let mut context = Context::null(self);
        let mut name = Owned::null(self.gss_release_name);
        let mut lifetime_s = 0;
        // SAFETY: see the head of this file. Without a place for them, delegated tickets are dropped.
        let proof = self.call("gss_accept_sec_context", |minor, proof| unsafe {
            (self.gss_accept_sec_context)(
                minor,
                &mut context.handle,
                own.0.handle,
                &Buffer::of(message),
                null_mut(),
                &mut name.handle,
                null_mut(),
                proof,
                null_mut(),
                &mut lifetime_s,
                null_mut(),
            )
        })?;
        // SAFETY: see the head of this file.
        let client = self.call("gss_display_name", |minor, text| unsafe {
            (self.gss_display_name)(minor, name.handle, text, null_mut())
        })?;
        Ok(Accepted {
            context,
            client,
            proof,
            lifetime: Duration::from_secs(lifetime_s.into()),
        })
    }

    /// Runs `work` with a `krb5_context`; `None` if krb5.conf is invalid.
    fn with_configuration<T>(&self, work: impl FnOnce(Handle) -> Option<T>) -> Option<T> {
        let mut configuration = null_mut();
        // SAFETY: see the head of this file.
        if unsafe { (self.krb5_init_context)(&mut configuration) } != 0 {
            return None;
        }
        let result = work(configuration);
        // SAFETY: it was made above, and nothing uses it any more.
        unsafe { (self.krb5_free_context)(configuration) };
        result
    }

    /// `default_realm` of krb5.conf.
    pub(crate) fn default_realm(&self) -> Option<String> {
        // SAFETY: after a success, `realm` is a string of the library, which is copied before its release.
        self.with_configuration(|configuration| unsafe {
            let mut realm = null_mut();
            if (self.krb5_get_default_realm)(configuration, &mut realm) != 0 {
                return None;
            }
            let copy = CStr::from_ptr(realm).to_str().ok().map(str::to_owned);
            (self.krb5_free_default_realm)(configuration, realm);
            copy
        })
    }

    /// Frees a ticket cache in memory, which would otherwise last as long as the process.
    pub(crate) fn destroy_cache(&self, name: &CStr) {
        // SAFETY: see the head of this file. Destroying a cache also releases its handle.
        self.with_configuration(|configuration| unsafe {
            let mut cache = null_mut();
            let is_found = (self.krb5_cc_resolve)(configuration, name.as_ptr(), &mut cache) == 0;
            is_found.then(|| (self.krb5_cc_destroy)(configuration, cache))
        });
    }
}

impl Context {
    fn null(library: &'static Library) -> Self {
        let handle = null_mut();
        Self { library, handle }
    }

    /// Signs a message, without encrypting it.
    pub(crate) fn wrap(&mut self, message: &[u8]) -> Result<Vec<u8>, CallFailure> {
        // SAFETY: see the head of this file.
        self.library.call("gss_wrap", |minor, signed| unsafe {
            (self.library.gss_wrap)(minor, self.handle, 0, 0, &Buffer::of(message), null_mut(), signed)
        })
    }

    /// The contents of a message that the other side has signed. Remarks on its sequence number do
    /// not count, since each side signs only one.
    pub(crate) fn unwrap(&mut self, signed: &[u8]) -> Result<Vec<u8>, CallFailure> {
        // A copy, because the library may rotate the bytes in place (RFC 4121, section 4.2.5).
        let mut copy = signed.to_vec();
        let signed = Buffer {
            length: copy.len(),
            value: copy.as_mut_ptr(),
        };
        // SAFETY: see the head of this file.
        self.library.call("gss_unwrap", |minor, message| unsafe {
            (self.library.gss_unwrap)(minor, self.handle, &signed, message, null_mut(), null_mut()) & ERROR_BITS
        })
    }
}

impl Drop for Context {
    fn drop(&mut self) {
        if !self.handle.is_null() {
            // SAFETY: the library has made this context, and nothing uses it any more.
            unsafe { (self.library.gss_delete_sec_context)(&mut 0, &mut self.handle, null_mut()) };
        }
    }
}

/// A value for a credential store.
pub(crate) fn c_string(value: impl Into<Vec<u8>>) -> Result<CString, GssError> {
    CString::new(value).map_err(|_| GssError::Failed {
        call: "gss_acquire_cred_from",
        detail: "the name of a file has a zero byte".into(),
    })
}

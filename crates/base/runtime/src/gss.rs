//! Kerberos through the GSS-API (RFC 2744) of the system's MIT library.
//!
//! The library is loaded at the first use, so a build needs no headers, and a process without Kerberos does not need
//! the library. Only [`Context::wrap`], [`Context::unwrap`] and dropping a context do no I/O. All other calls may block
//! on files, DNS or the KDC.
#![allow(unsafe_code, reason = "calls into a C library")]

use std::ffi::{CStr, CString, c_char, c_int, c_void};
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::ptr::{null, null_mut};
use std::sync::OnceLock;

const LIBRARY: &CStr = c"libgssapi_krb5.so.2";

/// The OID of the Kerberos V5 mechanism: 1.2.840.113554.1.2.2.
const KERBEROS: &[u8] = b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x02";
/// The OID of the name type `primary/instance@REALM`: 1.2.840.113554.1.2.2.1.
const PRINCIPAL_NAME: &[u8] = b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x02\x01";
/// The OID of the name type `service@host`: 1.2.840.113554.1.2.1.4.
const HOST_BASED_SERVICE: &[u8] = b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x01\x04";

const COMPLETE: u32 = 0;
const CONTINUE_NEEDED: u32 = 1;
const CREDENTIALS_EXPIRED: u32 = 11 << 16;
const USAGE_INITIATE: c_int = 1;
const USAGE_ACCEPT: c_int = 2;
const STATUS_OF_GSS: c_int = 1;
const STATUS_OF_MECHANISM: c_int = 2;
/// Mutual authentication, sequence numbers and integrity, as RFC 4752 requires. Credentials are never delegated.
const FLAGS: u32 = 2 | 8 | 32;
/// The library's status code for RFC 4120 error code 0.
const ERROR_BASE: i32 = -1_765_328_384;
/// KRB_AP_ERR_TKT_EXPIRED
const TICKET_EXPIRED: u8 = 32;

/// An opaque pointer to one of the library's objects, such as a name, a credential or a context.
type Handle = *mut c_void;

#[repr(C)]
struct Buffer {
    length: usize,
    value: *mut c_void,
}

#[repr(C)]
struct Oid {
    length: u32,
    elements: *const u8,
}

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

macro_rules! functions {
    ($($name:ident($($argument:ty),*) $(-> $result:ty)?;)*) => {
        struct Library {
            $($name: unsafe extern "C" fn($($argument),*) $(-> $result)?,)*
        }

        impl Library {
            fn resolve(library: Handle) -> Result<Library, String> {
                Ok(Library {
                    $($name: {
                        // SAFETY: the library is never closed, and the name ends with a NUL.
                        let symbol = unsafe { libc::dlsym(library, concat!(stringify!($name), "\0").as_ptr().cast()) };
                        if symbol.is_null() {
                            return Err(format!("it has no function {}", stringify!($name)));
                        }
                        // SAFETY: the signature is that of gssapi.h, gssapi_ext.h or krb5.h.
                        unsafe { std::mem::transmute::<Handle, unsafe extern "C" fn($($argument),*) $(-> $result)?>(symbol) }
                    },)*
                })
            }
        }
    };
}

functions! {
    gss_import_name(*mut u32, *const Buffer, *const Oid, *mut Handle) -> u32;
    gss_display_name(*mut u32, Handle, *mut Buffer, *mut Handle) -> u32;
    gss_compare_name(*mut u32, Handle, Handle, *mut c_int) -> u32;
    gss_release_name(*mut u32, *mut Handle) -> u32;
    gss_inquire_context(*mut u32, Handle, *mut Handle, *mut Handle, *mut u32, *mut Handle, *mut u32, *mut c_int, *mut c_int) -> u32;
    gss_acquire_cred_from(*mut u32, Handle, u32, *const OidSet, c_int, *const Store, *mut Handle, *mut Handle, *mut u32) -> u32;
    gss_release_cred(*mut u32, *mut Handle) -> u32;
    gss_init_sec_context(*mut u32, Handle, *mut Handle, Handle, *const Oid, u32, u32, Handle, *const Buffer, *mut Handle, *mut Buffer, *mut u32, *mut u32) -> u32;
    gss_accept_sec_context(*mut u32, *mut Handle, Handle, *const Buffer, Handle, *mut Handle, *mut Handle, *mut Buffer, *mut u32, *mut u32, *mut Handle) -> u32;
    gss_delete_sec_context(*mut u32, *mut Handle, *mut Buffer) -> u32;
    gss_wrap(*mut u32, Handle, c_int, u32, *const Buffer, *mut c_int, *mut Buffer) -> u32;
    gss_unwrap(*mut u32, Handle, *const Buffer, *mut Buffer, *mut c_int, *mut u32) -> u32;
    gss_display_status(*mut u32, u32, c_int, *const Oid, *mut u32, *mut Buffer) -> u32;
    gss_release_buffer(*mut u32, *mut Buffer) -> u32;
    krb5_init_context(*mut Handle) -> i32;
    krb5_free_context(Handle);
    krb5_get_default_realm(Handle, *mut *mut c_char) -> i32;
    krb5_free_default_realm(Handle, *mut c_char);
    krb5_get_host_realm(Handle, *const c_char, *mut *mut *mut c_char) -> i32;
    krb5_free_host_realm(Handle, *mut *mut c_char) -> i32;
    krb5_kt_default_name(Handle, *mut c_char, c_int) -> i32;
}

/// A failed call. The text never contains a key or a ticket.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text}")]
pub struct GssError {
    /// The error code of RFC 4120, section 7.5.9. The library's own codes start at 128.
    pub code: Option<u8>,
    /// The library's message.
    pub text: String,
}

impl GssError {
    fn other(text: impl Into<String>) -> GssError {
        GssError { code: None, text: text.into() }
    }
}

/// Loads the library. The error names the package to install.
pub fn load() -> Result<(), GssError> {
    library().map(drop)
}

fn library() -> Result<&'static Library, GssError> {
    static LOADED: OnceLock<Library> = OnceLock::new();
    if let Some(library) = LOADED.get() {
        return Ok(library);
    }
    // A failure is not cached, so a running node finds a library that is installed later.
    let library = open(LIBRARY)?;
    Ok(LOADED.get_or_init(|| library))
}

/// Loads the shared library, and looks up all its functions.
fn open(name: &CStr) -> Result<Library, GssError> {
    // SAFETY: the name ends with a NUL, and the library's initializers have no preconditions.
    let handle = unsafe { libc::dlopen(name.as_ptr(), libc::RTLD_NOW | libc::RTLD_LOCAL) };
    // SAFETY: `dlerror` returns NULL or a string that is valid until this thread's next call.
    let opened = if handle.is_null() { Err(unsafe { text(libc::dlerror()) }) } else { Library::resolve(handle) };
    opened.map_err(|cause| {
        GssError::other(format!(
            "GSSAPI needs the MIT Kerberos library, which cannot be loaded ({cause}): install libgssapi-krb5-2 on \
             Debian and Ubuntu, or krb5-libs on Red Hat and Alpine, and use a dynamically linked Linux build"
        ))
    })
}

/// # Safety
/// The pointer is NULL or points to a string that ends with a NUL.
unsafe fn text(pointer: *const c_char) -> String {
    if pointer.is_null() {
        return String::new();
    }
    // SAFETY: see above.
    unsafe { CStr::from_ptr(pointer) }.to_string_lossy().into_owned()
}

fn c_string(text: &str) -> Result<CString, GssError> {
    CString::new(text).map_err(|_| GssError::other("a name or a path contains a NUL character"))
}

impl Oid {
    fn of(bytes: &'static [u8]) -> Oid {
        Oid { length: bytes.len() as u32, elements: bytes.as_ptr() }
    }
}

impl Buffer {
    /// Wraps input bytes. The library does not write to them.
    fn of(bytes: &[u8]) -> Buffer {
        Buffer { length: bytes.len(), value: bytes.as_ptr().cast_mut().cast() }
    }
}

impl Library {
    /// Makes a call that fills a buffer. Returns its major status, its minor status and the bytes.
    /// The major status is the GSS-API's own, and the minor status is Kerberos' more specific one.
    fn output(&self, call: impl FnOnce(&mut u32, &mut Buffer) -> u32) -> (u32, u32, Vec<u8>) {
        let mut minor = 0;
        let mut buffer = Buffer { length: 0, value: null_mut() };
        let major = call(&mut minor, &mut buffer);
        if buffer.value.is_null() {
            return (major, minor, Vec::new());
        }
        // SAFETY: the library has allocated `length` bytes, which are released once.
        unsafe {
            let bytes = std::slice::from_raw_parts(buffer.value.cast::<u8>(), buffer.length).to_vec();
            // `&mut 0` receives a minor status that is not needed.
            (self.gss_release_buffer)(&mut 0, &mut buffer);
            (major, minor, bytes)
        }
    }

    /// Like `output`, but fails unless the call returns the `expected` status.
    fn expect(&self, expected: u32, call: impl FnOnce(&mut u32, &mut Buffer) -> u32) -> Result<Vec<u8>, GssError> {
        let (major, minor, bytes) = self.output(call);
        if major == expected {
            return Ok(bytes);
        }

        // The library keeps the details in thread-local storage, so they are read here.
        let message = |status: u32, kind: c_int| {
            // SAFETY: all pointers are valid during the call.
            let (_, _, bytes) = self
                .output(|minor, out| unsafe { (self.gss_display_status)(minor, status, kind, null(), &mut 0, out) });
            String::from_utf8_lossy(&bytes).trim_end_matches('\0').to_owned()
        };

        // A minor status within 255 of the base is a Kerberos error code. Any other, such as an `errno`, gives none.
        let code = u8::try_from(minor.cast_signed().wrapping_sub(ERROR_BASE)).ok();
        // Prefer Kerberos' own message, unless it says nothing.
        let details = Some(message(minor, STATUS_OF_MECHANISM))
            .filter(|text| minor != 0 && !["", "Success"].contains(&text.as_str()));
        // The library can report expired credentials in the major status alone. They get the code of an expired ticket.
        Err(GssError {
            code: code.or((major == CREDENTIALS_EXPIRED).then_some(TICKET_EXPIRED)),
            text: details.unwrap_or_else(|| message(major, STATUS_OF_GSS)),
        })
    }

    /// Calls `query` with a context that has read krb5.conf.
    fn with_configuration<T>(&self, query: impl FnOnce(Handle) -> T) -> Result<T, GssError> {
        let mut context = null_mut();
        // SAFETY: the pointer is valid during the call.
        let code = unsafe { (self.krb5_init_context)(&mut context) };
        if code != 0 {
            return Err(GssError::other(format!("cannot read krb5.conf (error {code}): check its syntax with klist")));
        }
        let result = query(context);
        // SAFETY: the context is valid, and is freed once.
        unsafe { (self.krb5_free_context)(context) };
        Ok(result)
    }
}

/// `default_realm` of krb5.conf.
pub fn default_realm() -> Result<Option<String>, GssError> {
    let library = library()?;
    // SAFETY: after a successful call, `realm` is a string that is freed once.
    library.with_configuration(|context| unsafe {
        let mut realm = null_mut();
        ((library.krb5_get_default_realm)(context, &mut realm) == 0).then(|| {
            let name = text(realm);
            (library.krb5_free_default_realm)(context, realm);
            name
        })
    })
}

/// The realm of a host, according to `[domain_realm]` in krb5.conf.
pub fn realm_of_host(host: &str) -> Result<Option<String>, GssError> {
    let library = library()?;
    let host = c_string(host)?;
    // SAFETY: after a successful call, `realms` is a list of strings that ends with NULL, and is freed once.
    let realm = library.with_configuration(|context| unsafe {
        let mut realms = null_mut();
        ((library.krb5_get_host_realm)(context, host.as_ptr(), &mut realms) == 0).then(|| {
            let name = text(*realms);
            (library.krb5_free_host_realm)(context, realms);
            name
        })
    })?;
    // The library returns an empty realm for a host that the file does not map.
    Ok(realm.filter(|name| !name.is_empty()))
}

/// The name of the system's keytab, such as `FILE:/etc/krb5.keytab`.
pub fn default_keytab() -> Result<String, GssError> {
    let library = library()?;
    let mut name: [c_char; 4096] = [0; 4096];
    // SAFETY: the library writes at most the given length, so the last byte stays a NUL.
    library.with_configuration(|context| unsafe {
        (library.krb5_kt_default_name)(context, name.as_mut_ptr(), name.len() as c_int - 1);
        text(name.as_ptr())
    })
}

/// The host name of an address, if that name also resolves to the address. Java finds a service's host this way.
pub fn host_of_address(address: IpAddr) -> Option<String> {
    // Only the host is looked up, so the port is 0 here and below, and no buffer is passed for a service name.
    let socket = socket2::SockAddr::from(SocketAddr::new(address, 0));
    // `NI_MAXHOST` bytes, and one more that stays a NUL.
    let mut name: [c_char; 1026] = [0; 1026];
    let limit = name.len() as libc::socklen_t - 1;
    // SAFETY: the address has the given length. At most `limit` bytes are written, so the last byte stays a NUL.
    let name = unsafe {
        let buffer = name.as_mut_ptr();
        let code =
            libc::getnameinfo(socket.as_ptr().cast(), socket.len(), buffer, limit, null_mut(), 0, libc::NI_NAMEREQD);
        (code == 0).then(|| text(buffer))?
    };
    // The owner of an address controls its reverse lookup, so the name counts only if it resolves back.
    let is_confirmed = (name.as_str(), 0).to_socket_addrs().ok()?.any(|found| found.ip() == address);
    is_confirmed.then(|| name.trim_end_matches('.').to_ascii_lowercase())
}

/// The name of a client or a service.
pub struct Name(&'static Library, Handle);

// SAFETY: the library's handles are not tied to a thread.
unsafe impl Send for Name {}

impl Name {
    /// A principal of the form `primary/instance@REALM`, used verbatim.
    pub fn principal(name: &str) -> Result<Name, GssError> {
        Name::import(name, PRINCIPAL_NAME)
    }

    /// A service on a host. The library may canonicalize the host with DNS, depending on krb5.conf.
    pub fn service(service: &str, host: &str) -> Result<Name, GssError> {
        Name::import(&format!("{service}@{host}"), HOST_BASED_SERVICE)
    }

    fn import(text: &str, kind: &'static [u8]) -> Result<Name, GssError> {
        let library = library()?;
        let text = c_string(text)?;
        let mut name = Name(library, null_mut());
        // SAFETY: all pointers are valid during the call, and the library copies the inputs.
        library.expect(COMPLETE, |minor, _| unsafe {
            (library.gss_import_name)(minor, &Buffer::of(text.as_bytes()), &Oid::of(kind), &mut name.1)
        })?;
        Ok(name)
    }
}

impl Drop for Name {
    fn drop(&mut self) {
        // SAFETY: the handle is NULL or valid, and is released once.
        unsafe { (self.0.gss_release_name)(&mut 0, &mut self.1) };
    }
}

/// Keys or tickets of one principal.
pub struct Credential(&'static Library, Handle);

// SAFETY: the library's handles are not tied to a thread.
unsafe impl Send for Credential {}
// SAFETY: the library locks a credential while it uses it.
unsafe impl Sync for Credential {}

impl Credential {
    /// Acquires the credential of a service. The keytab must contain a key for the principal, and is read again for
    /// each ticket.
    pub fn to_accept(principal: &Name, keytab: &str) -> Result<Credential, GssError> {
        Credential::acquire(Some(principal), USAGE_ACCEPT, &[(c"keytab", Some(keytab))])
    }

    /// Acquires a credential for all services in a keytab. The library then tries every key, regardless of the ticket's
    /// key version. [`Context::is_for`] checks which service's key matched.
    pub fn to_accept_any(keytab: &str) -> Result<Credential, GssError> {
        Credential::acquire(None, USAGE_ACCEPT, &[(c"keytab", Some(keytab))])
    }

    /// Acquires the credential of a client. With a keytab, the library fills the cache, and renews it after half of a
    /// ticket's lifetime.
    /// An argument that is `None` selects the library's default.
    pub fn to_initiate(
        principal: Option<&Name>,
        keytab: Option<&str>,
        cache: Option<&str>,
    ) -> Result<Credential, GssError> {
        Credential::acquire(principal, USAGE_INITIATE, &[(c"client_keytab", keytab), (c"ccache", cache)])
    }

    /// Acquires a Kerberos credential for `name`, or the default one. `store` has the locations of keytabs and ticket
    /// caches, and an entry without a value keeps the library's default.
    /// `usage` is `USAGE_INITIATE` for a client and `USAGE_ACCEPT` for a service.
    fn acquire(name: Option<&Name>, usage: c_int, store: &[(&CStr, Option<&str>)]) -> Result<Credential, GssError> {
        let library = library()?;
        // `settings` owns the C strings that `entries` points to.
        let settings = store.iter().filter_map(|(key, value)| Some(c_string((*value)?).map(|value| (*key, value))));
        let settings = settings.collect::<Result<Vec<_>, _>>()?;
        let entries: Vec<_> =
            settings.iter().map(|(key, value)| StoreEntry { key: key.as_ptr(), value: value.as_ptr() }).collect();
        let store = Store { count: entries.len() as u32, elements: entries.as_ptr() };
        // NULL is `GSS_C_NO_CRED_STORE`, which selects the default locations.
        let store = if entries.is_empty() { null() } else { &raw const store };

        // Only Kerberos: the library would also accept SPNEGO and the mechanisms of its plug-ins.
        let kerberos = Oid::of(KERBEROS);
        let mechanisms = OidSet { count: 1, elements: &kerberos };

        let name = name.map_or(null_mut(), |name| name.1);
        let mut credential = Credential(library, null_mut());
        let handle = &mut credential.1;
        // `u32::MAX` is `GSS_C_INDEFINITE`, which requests the longest lifetime.
        // SAFETY: all pointers are valid during the call, and the optional outputs are NULL.
        library.expect(COMPLETE, |minor, _| unsafe {
            (library.gss_acquire_cred_from)(
                minor,
                name,
                u32::MAX,
                &mechanisms,
                usage,
                store,
                handle,
                null_mut(),
                null_mut(),
            )
        })?;
        Ok(credential)
    }
}

impl Drop for Credential {
    fn drop(&mut self) {
        // SAFETY: the handle is NULL or valid, and is released once.
        unsafe { (self.0.gss_release_cred)(&mut 0, &mut self.1) };
    }
}

/// The security context of one authentication.
pub struct Context(&'static Library, Handle);

// SAFETY: the library's handles are not tied to a thread, and each use takes `&mut self`.
unsafe impl Send for Context {}

/// A ticket that the service has verified.
pub struct Accepted {
    /// The context with the session key.
    pub context: Context,
    /// The client's principal, in which a backslash escapes special characters.
    pub principal: Vec<u8>,
    /// The token that authenticates the service to the client. Empty unless the client has requested mutual
    /// authentication.
    pub response: Vec<u8>,
}

impl Context {
    /// Gets a ticket for the service, and returns the token to send to it.
    pub fn initiate(credential: &Credential, service: &Name) -> Result<(Context, Vec<u8>), GssError> {
        let mut context = Context(credential.0, null_mut());
        // With mutual authentication, the exchange is complete only after the service's response.
        let token = context.step(CONTINUE_NEEDED, credential.1, service, &[])?;
        Ok((context, token))
    }

    /// Verifies the service's response to the token of [`Context::initiate`].
    pub fn verify_service(&mut self, service: &Name, response: &[u8]) -> Result<(), GssError> {
        // The context has its credential from the first step. The last step produces no token to send.
        self.step(COMPLETE, null_mut(), service, response).map(drop)
    }

    /// Runs one step of the client's side of the exchange, which must end with the status `expected`. `input` is the
    /// service's token, which is empty at first. Returns the token to send.
    fn step(&mut self, expected: u32, credential: Handle, service: &Name, input: &[u8]) -> Result<Vec<u8>, GssError> {
        let library = self.0;
        // The lifetime 0 requests the default, and there are no channel bindings.
        // SAFETY: all pointers are valid during the call, and the optional arguments are NULL.
        library.expect(expected, |minor, output| unsafe {
            (library.gss_init_sec_context)(
                minor,
                credential,
                &mut self.1,
                service.1,
                &Oid::of(KERBEROS),
                FLAGS,
                0,
                null_mut(),
                &Buffer::of(input),
                null_mut(),
                output,
                null_mut(),
                null_mut(),
            )
        })
    }

    /// Verifies a client's first token, and records it in the replay cache. It needs no KDC.
    pub fn accept(credential: &Credential, token: &[u8]) -> Result<Accepted, GssError> {
        let library = credential.0;
        let mut context = Context(library, null_mut());
        let mut client = Name(library, null_mut());
        // SAFETY: all pointers are valid during the call, and the optional arguments are NULL.
        let response = library.expect(COMPLETE, |minor, output| unsafe {
            (library.gss_accept_sec_context)(
                minor,
                &mut context.1,
                credential.1,
                &Buffer::of(token),
                null_mut(),
                &mut client.1,
                null_mut(),
                output,
                null_mut(),
                null_mut(),
                null_mut(),
            )
        })?;
        // SAFETY: the name is valid after a complete call.
        let principal = library.expect(COMPLETE, |minor, output| unsafe {
            (library.gss_display_name)(minor, client.1, output, null_mut())
        })?;
        Ok(Accepted { context, principal, response })
    }

    /// Whether the ticket was decrypted with a key of this service.
    pub fn is_for(&mut self, service: &Name) -> Result<bool, GssError> {
        let library = self.0;
        let mut target = Name(library, null_mut());
        // The only output that is requested is the context's target: the service that has accepted the ticket.
        // SAFETY: all pointers are valid during the call, and the optional outputs are NULL.
        library.expect(COMPLETE, |minor, _| unsafe {
            (library.gss_inquire_context)(
                minor,
                self.1,
                null_mut(),
                &mut target.1,
                null_mut(),
                null_mut(),
                null_mut(),
                null_mut(),
                null_mut(),
            )
        })?;

        let mut is_equal = 0;
        // SAFETY: all pointers are valid during the call, and the library rejects a name that is NULL.
        library.expect(COMPLETE, |minor, _| unsafe {
            (library.gss_compare_name)(minor, target.1, service.1, &mut is_equal)
        })?;
        Ok(is_equal != 0)
    }

    /// Protects the integrity of a message.
    pub fn wrap(&mut self, message: &[u8]) -> Result<Vec<u8>, GssError> {
        // The two zeros request no encryption and the default quality of protection.
        // SAFETY: all pointers are valid during the call, and the library rejects an incomplete context.
        self.0.expect(COMPLETE, |minor, output| unsafe {
            (self.0.gss_wrap)(minor, self.1, 0, 0, &Buffer::of(message), null_mut(), output)
        })
    }

    /// Verifies a token from the peer, and returns its message.
    pub fn unwrap(&mut self, token: &[u8]) -> Result<Vec<u8>, GssError> {
        // Some versions of the library decrypt in place, so it gets a copy that it may write to.
        let mut token = token.to_vec();
        let input = Buffer { length: token.len(), value: token.as_mut_ptr().cast() };
        // SAFETY: all pointers are valid during the call, and the library rejects an incomplete context.
        self.0.expect(COMPLETE, |minor, output| unsafe {
            (self.0.gss_unwrap)(minor, self.1, &input, output, null_mut(), null_mut())
        })
    }
}

impl Drop for Context {
    fn drop(&mut self) {
        // SAFETY: the handle is NULL or valid, and is deleted once.
        unsafe { (self.0.gss_delete_sec_context)(&mut 0, &mut self.1, null_mut()) };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_library_names_the_package() {
        let error = open(c"libgssapi_absent.so.2").err().expect("no such library").text;
        assert!(error.contains("libgssapi_absent") && error.contains("install libgssapi-krb5-2"), "{error}");
    }
}

//! Options for the JVM in `KAFKA_OPTS` and its relatives. Java's TLS, JAAS, Kerberos and AWS libraries are configured
//! through them, so each such option either works or gets a warning that names its replacement.

use std::ffi::OsString;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;
use std::sync::OnceLock;

use config::Elsewhere;
use tls::{Roots, StoreKind};

use crate::exit::Failure;
use crate::pairs::ask;

/// The variables of the JVM and of Kafka's scripts. A later one overrides an earlier one.
const VARIABLES: [&str; 9] = [
    "JAVA_TOOL_OPTIONS",
    "JDK_JAVA_OPTIONS",
    "KAFKA_HEAP_OPTS",
    "KAFKA_JVM_PERFORMANCE_OPTS",
    "KAFKA_GC_LOG_OPTS",
    "KAFKA_JMX_OPTS",
    "KAFKA_LOG4J_OPTS",
    "KAFKA_OPTS",
    "EXTRA_ARGS",
];
/// The JVM reads this one after its command line.
const LAST_VARIABLE: &str = "_JAVA_OPTIONS";
/// The variables of a service's own scripts, by the commands that run that service.
const SERVICE_VARIABLES: [(&[&str], &[&str]); 2] = [
    (&["proxy", "kafka-rest-start"], &["JAVA_OPTS", "KAFKAREST_JMX_OPTS", "KAFKA_REST_OPTS", "KAFKAREST_OPTS"]),
    (&["registry"], &["SCHEMA_REGISTRY_JMX_OPTS", "SCHEMA_REGISTRY_OPTS"]),
];
/// The entry of `SERVICE_VARIABLES` for this process's command. `apply` sets it.
static OWN_VARIABLES: OnceLock<&[&str]> = OnceLock::new();

const TRUST_STORE: &str = "javax.net.ssl.trustStore";
const KRB5_CONF: &str = "java.security.krb5.conf";
const KEY_ID: &str = "AWS_ACCESS_KEY_ID";
/// The variables that make up one set of AWS credentials.
const AWS_KEYS: [&str; 3] = [KEY_ID, "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN"];
/// The properties whose values this program's libraries take from a variable.
const AS_VARIABLES: [(&str, &str); 21] = [
    (KRB5_CONF, "KRB5_CONFIG"),
    ("aws.accessKeyId", KEY_ID),
    ("aws.secretAccessKey", AWS_KEYS[1]),
    ("aws.secretKey", AWS_KEYS[1]),
    ("aws.sessionToken", AWS_KEYS[2]),
    ("aws.region", "AWS_REGION"),
    ("aws.profile", "AWS_PROFILE"),
    ("aws.configFile", "AWS_CONFIG_FILE"),
    ("aws.sharedCredentialsFile", "AWS_SHARED_CREDENTIALS_FILE"),
    ("aws.roleArn", "AWS_ROLE_ARN"),
    ("aws.roleSessionName", "AWS_ROLE_SESSION_NAME"),
    ("aws.webIdentityTokenFile", "AWS_WEB_IDENTITY_TOKEN_FILE"),
    ("aws.endpointUrl", "AWS_ENDPOINT_URL"),
    ("aws.endpointUrlSts", "AWS_ENDPOINT_URL_STS"),
    ("aws.useFipsEndpoint", "AWS_USE_FIPS_ENDPOINT"),
    ("aws.disableEc2Metadata", "AWS_EC2_METADATA_DISABLED"),
    ("aws.ec2MetadataServiceEndpoint", "AWS_EC2_METADATA_SERVICE_ENDPOINT"),
    ("aws.containerCredentialsPath", "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI"),
    ("aws.containerCredentialsFullUri", "AWS_CONTAINER_CREDENTIALS_FULL_URI"),
    ("aws.containerAuthorizationToken", "AWS_CONTAINER_AUTHORIZATION_TOKEN"),
    ("aws.containerAuthorizationTokenFile", "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"),
];
/// The further properties that work, or that need no counterpart.
const ACCEPTED: [&str; 6] = [
    TRUST_STORE,
    "javax.net.ssl.trustStorePassword",
    "javax.net.ssl.trustStoreType",
    "java.security.auth.login.config",
    "java.security.egd",
    "java.security.krb5.realm",
];

const USE_KRB5_CONF: &str = "set its counterpart in krb5.conf, and name that file in KRB5_CONFIG";
const USE_TLS_KEYS: &str = "use ssl.enabled.protocols and ssl.cipher.suites";
const FIXED_ALGORITHMS: &str = "the algorithms for certificates are fixed; limit the CAs with ssl.truststore.location";
const NO_PROXY: &str = "give the login module the option https.proxyHost, and for an object store set HTTPS_PROXY";
const NO_REVOCATION: &str = "certificates are not checked for revocation; deny a revoked principal with an ACL";
/// The starts of the names of properties that have no effect, each with what to use instead. The first match counts.
const IGNORED: [(&str, &str); 33] = [
    (
        "javax.net.ssl.keyStore",
        "use ssl.keystore.location, and for an identity provider the login module's ssl.* options",
    ),
    ("javax.net.ssl.", "use the ssl.* keys"),
    ("javax.net.debug", "use --log debug"),
    ("sun.security.krb5.debug", "use KRB5_TRACE=/dev/stderr"),
    ("java.security.krb5.", USE_KRB5_CONF),
    ("sun.security.krb5.", USE_KRB5_CONF),
    ("sun.security.jgss.", USE_KRB5_CONF),
    ("jdk.security.krb5.", USE_KRB5_CONF),
    ("javax.security.", "name the keytab or the ticket cache in sasl.jaas.config"),
    ("jdk.certpath.", FIXED_ALGORITHMS),
    ("jdk.security.", FIXED_ALGORITHMS),
    ("jdk.disabled.", FIXED_ALGORITHMS),
    ("jdk.tls.", USE_TLS_KEYS),
    ("jsse.", USE_TLS_KEYS),
    ("https.protocols", USE_TLS_KEYS),
    ("https.cipherSuites", USE_TLS_KEYS),
    ("sun.security.", USE_TLS_KEYS),
    ("java.security.debug", "use --log debug"),
    ("java.security.", "use ssl.enabled.protocols, ssl.cipher.suites and sasl.jaas.config"),
    ("com.sun.net.ssl.checkRevocation", NO_REVOCATION),
    ("com.sun.security.", NO_REVOCATION),
    ("ocsp.", NO_REVOCATION),
    ("http.proxy", NO_PROXY),
    ("https.proxy", NO_PROXY),
    ("socksProxy", NO_PROXY),
    ("java.net.useSystemProxies", NO_PROXY),
    ("org.apache.kafka.sasl.oauthbearer.allowed.", "limit connectors with connector.client.config.override.policy"),
    ("org.apache.kafka.disallowed.login.modules", "only the built-in login modules exist; use sasl.enabled.mechanisms"),
    ("org.apache.kafka.allowed.login.modules", "only the built-in login modules exist; use sasl.enabled.mechanisms"),
    ("org.apache.kafka.automatic.config.providers", "remove the unwanted providers from config.providers"),
    ("org.apache.kafka.", "only the configuration's keys apply"),
    ("aws.", "use the AWS_* variables, the login module's options or vltava.store.*"),
    ("com.amazonaws.", "use the AWS_* variables, the login module's options or vltava.store.*"),
];

/// The words of the variables, each with its variable.
#[derive(Clone, Default)]
pub(crate) struct JavaOptions(Vec<(&'static str, String)>);

/// The value of one of this process's environment variables. `None` if it is not set.
pub(crate) fn variable(name: &str) -> Option<String> {
    Some(String::from_utf8_lossy(&ask(Elsewhere::Variable(name)).ok()?).into_owned())
}

impl JavaOptions {
    pub(crate) fn of_process() -> JavaOptions {
        JavaOptions::read(&variable)
    }

    /// Reads the options in rising precedence. `variable` looks up an environment variable.
    pub(crate) fn read(variable: &dyn Fn(&str) -> Option<String>) -> JavaOptions {
        let own = OWN_VARIABLES.get().copied().unwrap_or_default();
        let mut all = Vec::new();
        for name in VARIABLES.iter().chain(own).chain(&[LAST_VARIABLE]) {
            // The JVM reads quotes in its own variables. The scripts only split theirs.
            let words = words(&variable(name).unwrap_or_default(), name.ends_with("_OPTIONS"));
            all.extend(words.into_iter().map(|word| (*name, word)));
        }
        JavaOptions(all)
    }

    /// The variable, the name and the value of each `-Dname=value`.
    pub(crate) fn properties(&self) -> impl Iterator<Item = (&'static str, &str, &str)> {
        self.0.iter().filter_map(|(variable, word)| {
            let property = word.strip_prefix("-D")?;
            let (name, value) = property.split_once('=').unwrap_or((property, ""));
            Some((*variable, name, value))
        })
    }

    /// The variable and the value of a property. The last one counts, as in Java.
    pub(crate) fn find(&self, name: &str) -> Option<(&'static str, &str)> {
        self.properties().filter(|(_, own, _)| *own == name).last().map(|(variable, _, value)| (variable, value))
    }

    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.find(name).map(|(_, value)| value)
    }

    /// The variables to set for the properties. As in the default chain of MSK's library, AWS's own variables come first.
    fn missing_variables(&self, variable: &dyn Fn(&str) -> Option<String>) -> Vec<(&'static str, &str)> {
        // The parts of two sets of credentials must not be mixed.
        let has_other_keys = variable(KEY_ID).is_some_and(|id| Some(id.as_str()) != self.get("aws.accessKeyId"));
        let given = AS_VARIABLES.iter().filter_map(|(property, name)| Some((*property, *name, self.get(property)?)));
        let missing = given.filter(|(property, name, value)| match variable(name) {
            // Only Kerberos's property overrides a variable that is set.
            Some(current) => *property == KRB5_CONF && current != *value,
            None => !(has_other_keys && AWS_KEYS.contains(name)),
        });
        missing.map(|(_, name, value)| (name, value)).collect()
    }

    /// The CAs in Java's default trust store, or why they cannot be read. `None` if no option names one.
    fn trust_store(&self) -> Option<Result<Roots, String>> {
        let path = self.get(TRUST_STORE).filter(|path| !path.is_empty())?;
        let read = || {
            let kind = StoreKind::parse(self.get("javax.net.ssl.trustStoreType").unwrap_or("JKS"));
            let kind = kind.ok_or("only PKCS12 and JKS are supported")?;
            // `ask` reads the file, up to a size limit.
            let bytes = ask(Elsewhere::File(Path::new(path)))?;
            tls::store::roots(&bytes, kind, self.get("javax.net.ssl.trustStorePassword"))
                .map_err(|error| error.to_string())
        };
        Some(read())
    }

    /// A warning for each option that has no effect. A value is never shown, because it may be a password.
    fn warnings(&self, variable: &dyn Fn(&str) -> Option<String>) -> Vec<String> {
        let mut warnings = Vec::new();
        // `source` is the variable that has the option, such as `KAFKA_OPTS`.
        for (source, name, _) in self.properties().filter(|(_, name, _)| !ACCEPTED.contains(name)) {
            let remedy = match AS_VARIABLES.iter().find(|(property, _)| *property == name) {
                // `apply` has set the library's variable `own` to the property's value, unless the environment had AWS
                // variables that take precedence. If the two are equal, the property works.
                Some((_, own)) if variable(own).as_deref() == self.get(name) => continue,
                Some((_, own)) => format!("the AWS_* variables take precedence; set {own} instead"),
                None => match IGNORED.iter().find(|(start, _)| name.starts_with(start)) {
                    Some((_, remedy)) => (*remedy).to_owned(),
                    // Properties in neither table, such as those that tune the JVM, need no warning.
                    None => continue,
                },
            };
            warnings.push(format!("-D{name} in {source} has no effect: {remedy}"));
        }

        // The JVM would read further options from such a file.
        let is_file = |word: &str| word.starts_with('@') || word.starts_with("-XX:VMOptionsFile=");
        for (source, word) in self.0.iter().filter(|(_, word)| is_file(word)) {
            warnings.push(format!("{word} in {source} is not read: put its -D options into {source}"));
        }
        if let (Some((source, _)), Some(Err(cause))) = (self.find(TRUST_STORE), self.trust_store()) {
            warnings.push(format!("-D{TRUST_STORE} in {source} cannot be used, so the system's CAs apply: {cause}"));
        }
        warnings
    }
}

/// Splits a text at white space. With `has_quotes`, quotes keep a word together, and are removed.
/// Consecutive white space gives empty words.
fn words(text: &str, has_quotes: bool) -> Vec<String> {
    let mut words = Vec::new();
    let mut word = String::new();
    let mut quote = None;
    for letter in text.chars() {
        match quote {
            Some(open) if open == letter => quote = None,
            None if has_quotes && matches!(letter, '"' | '\'') => quote = Some(letter),
            None if letter.is_whitespace() => words.push(std::mem::take(&mut word)),
            _ => word.push(letter),
        }
    }
    words.push(word);
    words
}

/// Makes the options take effect in this process. `arguments` is its command line.
///
/// If a library needs a variable, this executes the program again. Changing the environment of a running process would
/// need `unsafe`.
pub fn apply(arguments: &[OsString]) -> Result<(), Failure> {
    // The command is the program's own name, as for `kafka-rest-start`, or its first argument.
    let commands = Vec::from_iter(arguments.iter().take(2).filter_map(|word| Path::new(word).file_stem()?.to_str()));
    let own = SERVICE_VARIABLES.iter().find(|(names, _)| names.iter().any(|name| commands.contains(name)));
    OWN_VARIABLES.get_or_init(|| own.map_or(&[], |(_, variables)| variables));
    // The HTTP clients use Java's trust store in place of the system's, if the options name a usable one.
    http_client::replace_system_roots(|| JavaOptions::of_process().trust_store()?.ok());

    let options = JavaOptions::of_process();
    let missing = options.missing_variables(&variable);
    let (Some((name, arguments)), Some((first, _))) = (arguments.split_first(), missing.first()) else { return Ok(()) };
    // `exec` returns only if it fails. The new process finds no variable missing, so it does not restart again.
    let error = match std::env::current_exe() {
        Ok(program) => Command::new(program).arg0(name).args(arguments).envs(missing.iter().copied()).exec(),
        Err(error) => error,
    };
    Err(Failure::new(format!("cannot restart with the Java options as variables ({error}): set {first}")))
}

/// A warning for each option of Java's security libraries that has no effect.
pub fn warnings() -> Vec<String> {
    JavaOptions::of_process().warnings(&variable)
}

/// The warning for a process with an object store, whose client has its own trust store.
pub fn store_warning() -> Option<String> {
    let (source, _) = JavaOptions::of_process().find(TRUST_STORE).filter(|_| variable("SSL_CERT_FILE").is_none())?;
    Some(format!("-D{TRUST_STORE} in {source} does not apply to the object store: name a PEM file in SSL_CERT_FILE"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn environment(pairs: &'static [(&str, &str)]) -> impl Fn(&str) -> Option<String> {
        |asked| pairs.iter().find(|(name, _)| *name == asked).map(|(_, value)| (*value).to_owned())
    }

    #[test]
    fn option_that_has_no_effect_is_named_without_its_value() {
        for (start, remedy) in IGNORED {
            let variable =
                |name: &str| (name == "JAVA_TOOL_OPTIONS").then(|| format!("-Xmx1g '-D{start}X=hidden value'"));
            let expected = format!("-D{start}X in JAVA_TOOL_OPTIONS has no effect: {remedy}");
            assert_eq!(JavaOptions::read(&variable).warnings(&variable), [expected]);
        }
        let variable = environment(&[("KAFKA_OPTS", "-Dlog4j.debug -Djava.security.egd=file:/x -javaagent:jmx.jar")]);
        assert_eq!(JavaOptions::read(&variable).warnings(&variable), [""; 0]);
    }

    #[test]
    fn unreadable_trust_store_is_named() {
        let variable = environment(&[("KAFKA_OPTS", "-Djavax.net.ssl.trustStore=/missing/trust.p12")]);
        assert!(JavaOptions::read(&variable).warnings(&variable)[0].contains("/missing/trust.p12"));
    }

    #[test]
    fn credentials_of_properties_and_variables_are_not_mixed() {
        const OPTIONS: (&str, &str) = ("KAFKA_OPTS", "-Daws.accessKeyId=a -Daws.sessionToken=t -Daws.region=r");
        let options = JavaOptions::read(&environment(&[OPTIONS]));
        let all = [(KEY_ID, "a"), ("AWS_SESSION_TOKEN", "t"), ("AWS_REGION", "r")];
        assert_eq!(options.missing_variables(&environment(&[])), all);

        let other = environment(&[(KEY_ID, "b"), ("AWS_REGION", "r")]);
        assert_eq!(options.missing_variables(&other), []);
        assert_eq!(options.warnings(&other).len(), 2);
    }
}

//! A profile in `~/.aws/credentials` and `~/.aws/config`. Only access keys and the region are used.

use std::collections::BTreeMap;

use crate::environment::read_file;
use crate::{Credentials, Environment, Error};

/// With one of these, AWS's SDKs get other credentials than the profile's keys.
const UNSUPPORTED: [&str; 5] = ["role_arn", "credential_process", "sso_session", "sso_start_url", "login_session"];

pub(crate) struct Profile {
    name: String,
    values: BTreeMap<String, String>,
}

impl Profile {
    /// Without a name, this is `AWS_PROFILE` or the default profile. A missing profile has no values.
    pub(crate) async fn read(name: Option<&str>, environment: &Environment) -> Result<Profile, Error> {
        let name = name.or_else(|| environment.get("AWS_PROFILE")).unwrap_or("default");
        let mut profile = Profile { name: name.to_owned(), values: BTreeMap::new() };
        // The credentials file is read last, so its values override those of the config file.
        for (variable, file) in [("AWS_CONFIG_FILE", "config"), ("AWS_SHARED_CREDENTIALS_FILE", "credentials")] {
            let default = || environment.get("HOME").map(|home| format!("{home}/.aws/{file}"));
            if let Some(path) = environment.get(variable).map(str::to_owned).or_else(default) {
                // A file that does not exist counts as empty.
                profile.add(&read_file(&path).await?.unwrap_or_default());
            }
        }
        Ok(profile)
    }

    /// Adds the values of this profile's section in the text of an INI file.
    fn add(&mut self, text: &str) {
        let mut is_selected = false;
        for line in text.lines() {
            // A comment after a value starts with a space and `#` or `;`. In a line that starts with `#` or `;`, that
            // character becomes part of the key, so no lookup finds it.
            let line = [" #", " ;"].iter().fold(line, |line, comment| line.split(comment).next().unwrap_or(line));
            if let Some((section, _)) = line.trim().strip_prefix('[').and_then(|rest| rest.split_once(']')) {
                // The config file writes `[profile name]`, and the credentials file `[name]`.
                is_selected = section.trim().strip_prefix("profile ").unwrap_or(section).trim() == self.name;
            } else if let Some((key, value)) = line.split_once('=').filter(|_| is_selected) {
                self.values.insert(key.trim().to_ascii_lowercase(), value.trim().to_owned());
            }
        }
    }

    pub(crate) fn get(&self, key: &str) -> Option<&str> {
        self.values.get(key).map(String::as_str).filter(|value| !value.is_empty())
    }

    /// The profile's access key, or `None` if it has none. Fails if the profile selects an unsupported source of
    /// credentials.
    pub(crate) fn credentials(&self) -> Result<Option<Credentials>, Error> {
        if let Some(key) = UNSUPPORTED.iter().find(|key| self.get(key).is_some()) {
            return Err(Error::permanent(format!(
                "the AWS profile {0} uses {key}, which is not supported: use awsRoleArn, or remove awsProfileName and \
                 set the variables that `aws configure export-credentials --profile {0} --format env` prints",
                self.name
            )));
        }
        let keys = self.get("aws_access_key_id").zip(self.get("aws_secret_access_key"));
        Ok(keys.map(|(id, secret)| Credentials::new(id, secret, self.get("aws_session_token"))))
    }
}

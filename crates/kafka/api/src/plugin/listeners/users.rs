//! Reads the JAAS users of the SASL listeners.
//!
//! For each mechanism, the first of these counts, as in Kafka: the listener's own setting, the setting for all listeners, the
//! section `NAME.KafkaServer` of Java's file, and its section `KafkaServer`. Bitnami's lists add users to all SASL listeners,
//! and its user for brokers is one more on the listener between them.

use std::fs::File;
use std::io::Read;

use quorate_settings::Review;

use super::ListenerConfig;
use super::jaas_syntax::{self, LoginModule};
use super::names::{BROKER_USER, CLIENT_USERS, JAAS, JAAS_FILE};
use crate::access::jaas::JaasUser;
use crate::listener::ListenerRules;
use crate::properties::{Properties, Property};

const PLAIN_MODULE: &str = "org.apache.kafka.common.security.plain.PlainLoginModule";
const SCRAM_MODULE: &str = "org.apache.kafka.common.security.scram.ScramLoginModule";
const SECTION: &str = "KafkaServer";
const FILE_BYTES_MAX: u64 = 1 << 20;
const EFFECT: &str = "its users log in on the SASL listeners";

/// The users of each section of a file.
type Sections = Vec<(String, Vec<JaasUser>)>;

/// Gives each SASL listener its users, unless the settings wait.
pub(crate) fn take(
    listeners: &mut [ListenerConfig],
    properties: &mut Properties,
    review: &mut Review,
) {
    let (file, lists) =
        (properties.take(JAAS_FILE), CLIENT_USERS.map(|name| properties.take(name)));
    let shared = JAAS.map(|name| properties.take(name));
    if !listeners.iter().any(|it| it.rules.demands_sasl) {
        for unused in shared.iter().chain(&lists).chain([&file]).flatten() {
            review.ignore(unused.origin(), "no listener has SASL");
        }
        return;
    }
    let shared = shared.map(|setting| of_setting(setting, review));
    let sections =
        file.and_then(|file| accept(&file, of_file(&file.value), review)).unwrap_or_default();
    let listed = of_lists(lists, review).unwrap_or_default();
    for ListenerRules { name, users, .. } in
        listeners.iter_mut().map(|it| &mut it.rules).filter(|it| it.demands_sasl)
    {
        let section = |name: &str| sections.iter().find(|it| it.0.eq_ignore_ascii_case(name));
        let in_file = section(&format!("{name}.{SECTION}")).or(section(SECTION));
        for (setting, shared) in JAAS.iter().zip(&shared) {
            let own =
                of_setting(properties.take(&format!("listener.name.{name}.{setting}")), review);
            let in_file = in_file.map(|it| it.1.clone()).map(|mut users| {
                users.retain(|user| user.takes_plain == (*setting == JAAS[0]));
                users
            });
            users.0.extend(own.or(shared.clone()).or(in_file).unwrap_or_default());
        }
        users.0.extend_from_slice(&listed);
        users.0.extend(of_brokers(name, properties, review));
    }
}

/// Bitnami's user for brokers, if this is the listener between them. Members need no login, but administrators use this one too.
fn of_brokers(
    listener: &str,
    properties: &mut Properties,
    review: &mut Review,
) -> Option<JaasUser> {
    let between = properties.get("inter.broker.listener.name").map_or("INTERNAL", |it| &it.value);
    let [name, password] = BROKER_USER.map(|it| properties.get(it));
    if !between.eq_ignore_ascii_case(listener) {
        return None;
    }
    let user = JaasUser::new(&name?.value, &password?.value, true);
    let settings = BROKER_USER.map(|it| properties.take(it));
    settings.iter().flatten().fold(None, |_, it| accept(it, Ok(user.clone()), review))
}

/// Notes the finding about a setting, and returns its users if they take effect.
fn accept<T>(setting: &Property, users: Result<T, String>, review: &mut Review) -> Option<T> {
    let users = users.inspect_err(|why| review.refuse(setting.origin(), why)).ok()?;
    review.takes_effect(setting.origin(), EFFECT).then_some(users)
}

fn of_setting(setting: Option<Property>, review: &mut Review) -> Option<Vec<JaasUser>> {
    let setting = setting.filter(|it| !it.value.is_empty())?;
    let users = match jaas_syntax::modules(&setting.value) {
        Ok(modules) if modules.iter().all(is_known) => users_of(&modules),
        Ok(_) => {
            Err(format!("Quorate runs no Java classes; write {PLAIN_MODULE} or {SCRAM_MODULE}"))
        }
        Err(why) => Err(why.into()),
    };
    accept(&setting, users, review)
}

/// The modules of other mechanisms, and the sections for clients, give no users.
fn of_file(path: &str) -> Result<Sections, String> {
    let (mut text, mut sections) = (String::new(), Sections::new());
    let read =
        File::open(path).and_then(|file| file.take(FILE_BYTES_MAX).read_to_string(&mut text));
    read.map_err(|error| format!("{path}: {error}"))?;
    if text.len() as u64 == FILE_BYTES_MAX {
        return Err(format!("{path}: the file must be smaller than 1 MiB"));
    }
    for (name, mut modules) in
        jaas_syntax::sections(&text).map_err(|why| format!("{path}: {why}"))?
    {
        if name.ends_with(SECTION) {
            modules.retain(is_known);
            sections.push((name, users_of(&modules).map_err(|why| format!("{path}: {why}"))?));
        }
    }
    Ok(sections)
}

fn of_lists(
    [names, passwords]: [Option<Property>; 2],
    review: &mut Review,
) -> Option<Vec<JaasUser>> {
    fn items(list: Option<&Property>) -> Vec<&str> {
        list.map_or("", |it| &it.value).split([',', ';', ' ']).filter(|it| !it.is_empty()).collect()
    }
    let (all_names, all_passwords) = (items(names.as_ref()), items(passwords.as_ref()));
    let users = match all_names.len() == all_passwords.len() {
        true => Ok(all_names
            .iter()
            .zip(all_passwords)
            .map(|(name, it)| JaasUser::new(name, it, true))
            .collect()),
        false => Err(
            "give as many KAFKA_CLIENT_PASSWORDS as KAFKA_CLIENT_USERS, with commas between them"
                .to_owned(),
        ),
    };
    names.iter().chain(&passwords).fold(None, |_, list| accept(list, users.clone(), review))
}

fn is_known(module: &LoginModule) -> bool {
    [PLAIN_MODULE, SCRAM_MODULE].contains(&module.class.as_str())
}

/// The options `username` and `password` are no user: Kafka's brokers log in to each other with them.
fn users_of(modules: &[LoginModule]) -> Result<Vec<JaasUser>, String> {
    let mut users = Vec::new();
    for module in modules {
        // The last option of a name counts.
        for (key, password) in module.options.iter().rev() {
            let Some(name) = key.strip_prefix("user_") else { continue };
            // Otherwise the placeholder itself would be the password.
            if name.is_empty() || password.is_empty() || password.contains("${") {
                return Err(
                    "each user needs a name and a password, and ${…} is not expanded".into()
                );
            }
            users.push(JaasUser::new(name, password, module.class == PLAIN_MODULE));
        }
    }
    Ok(users)
}

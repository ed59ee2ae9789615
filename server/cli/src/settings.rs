//! `settings`: the settings of an app's users, for support staff and for requests for erasure.
//!
//! Not here: feature flags (`flags.rs`), and the issuers of users' tokens (`issuers.rs`).

use std::path::{Path, PathBuf};

use clap::Subcommand;
use quorate_client::{
    settings::{Edit, UserSettings, Values, protocol::SCHEMA_MAX_BYTES},
    text_file,
};
use quorate_common::flags::schema;
use serde_json::{Value, json};

use crate::{
    Globals, connect,
    exit::{Exit, Failure, Outcome},
};

/// The settings of one user.
#[derive(Clone, Debug, clap::Args)]
pub struct Document {
    /// Name of the app.
    app: String,
    /// The user: the subject of the JWT, or `default` for clients without one.
    user: String,
}

/// Commands of `settings`.
#[derive(Clone, Debug, Subcommand)]
pub enum Commands {
    /// List the users of an app that have settings.
    ///
    /// Example: quorate settings ls notes
    Ls {
        /// Name of the app.
        app: String,
    },
    /// Show the settings of a user, or one of them.
    ///
    /// Example: quorate settings get notes ann
    Get {
        /// Whose settings.
        #[command(flatten)]
        document: Document,
        /// Print only the value of this key, as JSON.
        key: Option<String>,
    },
    /// Set one value. The user's devices follow.
    ///
    /// Example: quorate settings set notes ann theme dark
    Set {
        /// Whose settings.
        #[command(flatten)]
        document: Document,
        /// The key.
        key: String,
        /// JSON; anything else is stored as text.
        #[arg(allow_negative_numbers = true)]
        value: String,
    },
    /// Print the settings of a user as one JSON document.
    ///
    /// Example: quorate settings export notes ann
    Export(Document),
    /// Delete the settings of a user. The user's devices drop theirs when they connect.
    ///
    /// Example: quorate settings erase notes ann
    Erase(Document),
    /// Set the JSON Schema that each new value of an app must match.
    ///
    /// Example: quorate settings schema notes schema.json
    Schema {
        /// Name of the app.
        app: String,
        /// The schema of an object with the app's keys as properties.
        #[arg(required_unless_present = "remove")]
        file: Option<PathBuf>,
        /// Remove the schema.
        #[arg(long, conflicts_with = "file")]
        remove: bool,
    },
    /// Let an instance of your own recipe merge the settings of an app, before it has any.
    ///
    /// Example: quorate settings recipe notes notes-settings
    Recipe {
        /// Name of the app.
        app: String,
        /// The instance; `settings` is the standard one.
        instance: String,
    },
}

/// Runs a `settings` command.
///
/// Errors: NotFound for a user without settings; Denied; Usage for a value or a schema that is
/// refused.
pub async fn run(globals: &Globals, command: Commands) -> Outcome {
    let output = globals.output();
    let of_app = async |app: &str| -> Outcome<UserSettings> {
        Ok(connect::reader(globals).await?.user_settings(app)?)
    };
    let values = async |document: &Document| -> Outcome<Values> {
        of_app(&document.app).await?.get(&document.user).await?.ok_or_else(|| missing(document))
    };

    match command {
        Commands::Ls { app } => {
            let users = of_app(&app).await?.users().await?;
            output.show(&users.iter().map(|user| json!({"user": user})).collect::<Vec<_>>())
        }
        Commands::Get { document, key: Some(key) } => match values(&document).await?.get(&key) {
            Some(value) => output.line(&value.to_string()),
            None => Err(Failure::new(Exit::NotFound, format!("the user has not set {key:?}"))),
        },
        Commands::Get { document, key: None } if output.is_json() => {
            output.show(&values(&document).await?)
        }
        Commands::Get { document, key: None } => {
            let row =
                |(key, value): (String, Value)| json!({"key": key, "value": value.to_string()});
            output.show(&values(&document).await?.into_iter().map(row).collect::<Vec<_>>())
        }
        Commands::Set { document, key, value } => {
            let value = serde_json::from_str(&value).unwrap_or(Value::String(value));
            let edits = vec![Edit::set(&key, value)];
            Ok(of_app(&document.app).await?.update(&document.user, edits).await?)
        }
        Commands::Export(document) => {
            let values = values(&document).await?;
            let all = json!({"app": document.app, "user": document.user, "settings": values});
            output.raw(format!("{all:#}\n").as_bytes())
        }
        Commands::Erase(document) => {
            if !of_app(&document.app).await?.erase(&document.user).await? {
                return Err(missing(&document));
            }
            output.show(&json!({"app": document.app, "erased": document.user}))
        }
        Commands::Schema { app, file, remove: _ } => {
            let schema = file.as_deref().map(read_schema).transpose()?;
            configure(globals, &app, "set-schema", json!({"schema": schema})).await
        }
        Commands::Recipe { app, instance } => {
            configure(globals, &app, "set-recipe", json!({"instance": instance})).await
        }
    }
}

fn missing(Document { app, user }: &Document) -> Failure {
    let text =
        format!("{user:?} has no settings of {app}; `quorate settings ls {app}` shows who has");
    Failure::new(Exit::NotFound, text)
}

fn read_schema(file: &Path) -> Outcome<Value> {
    let wrong = |why: String| Failure::usage(format!("{}: {why}", file.display()));
    let text = text_file::read(file).map_err(|error| wrong(error.to_string()))?;
    schema::read(text.as_bytes()).map_err(wrong)?;
    let schema: Value = serde_json::from_str(&text).map_err(|error| wrong(error.to_string()))?;

    if schema.get("required").is_some() {
        let why = "a user has only the keys that were changed, so none can be required; remove \
            \"required\" at the top, and give the app defaults";
        return Err(wrong(why.into()));
    }
    match schema.to_string().len() {
        0..=SCHEMA_MAX_BYTES => Ok(schema),
        bytes => Err(wrong(format!("it has {bytes} bytes, limit {SCHEMA_MAX_BYTES}"))),
    }
}

/// Calls a method of the standard instance for an app.
async fn configure(globals: &Globals, app: &str, method: &str, mut args: Value) -> Outcome {
    let client = connect::writer(globals).await?;
    if client.namespace().is_some() {
        client.close().await;
        return Err(Failure::usage("connect without a namespace, and name the app NAMESPACE:APP"));
    }

    args["app"] = client.user_settings(app)?.app().into();
    let called = client.call("settings", method, args.to_string()).await;
    client.close().await;
    Ok(called.map(drop)?)
}

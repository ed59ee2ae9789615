//! `counter`: numbers, shared values, rate limits and ids.

use std::{ffi::OsString, time::Duration};

use clap::Subcommand;
use quorate_client::{
    Client,
    recipes::{
        Payload, Value,
        counter::{Counter, Shared, VALUE_MAX_BYTES},
        json,
    },
};

use super::{
    Instance, names, not_found,
    values::{self, Form, Row},
    write,
};
use crate::{
    Globals, connect, duration,
    exit::{Exit, Failure, Outcome},
    output::{Output, id},
};

/// Commands of `counter`.
#[derive(Clone, Debug, Subcommand)]
pub enum Commands {
    /// Add to a number, and print the sum. Exit code 1: the sum would be out of bounds.
    ///
    /// Example: quorate counter add visits 5
    Add {
        /// Name of the number.
        key: String,
        /// How much to add.
        #[arg(default_value_t = 1, allow_negative_numbers = true)]
        delta: i64,
        /// Lower bound of the sum.
        #[arg(
            long,
            default_value_t = i64::MIN,
            hide_default_value = true,
            allow_negative_numbers = true
        )]
        min: i64,
        /// Upper bound of the sum.
        #[arg(
            long,
            default_value_t = i64::MAX,
            hide_default_value = true,
            allow_negative_numbers = true
        )]
        max: i64,
        /// Instance of the recipe.
        #[command(flatten)]
        instance: Instance,
    },
    /// Print a number.
    ///
    /// Example: quorate counter get visits
    Get {
        /// Name of the number.
        key: String,
        /// Instance of the recipe.
        #[command(flatten)]
        instance: Instance,
    },
    /// Set a number. Exit code 4: it isn't what --expect or --absent requires.
    ///
    /// Example: quorate counter set visits 0 --expect 5
    Set {
        /// Name of the number.
        key: String,
        /// The new number.
        #[arg(allow_negative_numbers = true)]
        number: i64,
        /// Set it only if this is the current number.
        #[arg(long, allow_negative_numbers = true, conflicts_with = "absent")]
        expect: Option<i64>,
        /// Set it only if it doesn't exist.
        #[arg(long)]
        absent: bool,
        /// Instance of the recipe.
        #[command(flatten)]
        instance: Instance,
    },
    /// Delete a number.
    ///
    /// Example: quorate counter rm visits
    Rm {
        /// Name of the number.
        key: String,
        /// Instance of the recipe.
        #[command(flatten)]
        instance: Instance,
    },
    /// Take tokens from a bucket, and print how many are left. Exit code 1: there are too few; the
    /// message says when to try again.
    ///
    /// Example: quorate counter take api --capacity 100 --refill 10 --per 1s
    Take {
        /// Name of the bucket.
        key: String,
        /// Maximum number of tokens in the bucket.
        #[arg(long)]
        capacity: u64,
        /// Number of tokens that are added in each period.
        #[arg(long)]
        refill: u64,
        /// Length of the period.
        #[arg(long, value_name = "TIME", default_value = "1s", value_parser = duration)]
        per: Duration,
        /// Number of tokens to take.
        #[arg(long, default_value_t = 1)]
        tokens: u64,
        /// Instance of the recipe.
        #[command(flatten)]
        instance: Instance,
    },
    /// Print unique ids.
    ///
    /// Example: quorate counter ids orders --count 3
    Ids {
        /// Name of the id source.
        key: String,
        /// Number of ids, 1 to 1,000,000.
        #[arg(
            long,
            default_value_t = 1,
            value_parser = clap::value_parser!(u64).range(1..=1_000_000)
        )]
        count: u64,
        /// Instance of the recipe.
        #[command(flatten)]
        instance: Instance,
    },
    /// List the numbers, shared values, buckets and sources of ids.
    ///
    /// Example: quorate counter ls
    Ls {
        /// Instance of the recipe.
        #[command(flatten)]
        instance: Instance,
    },
    /// Shared values with versions.
    #[command(subcommand)]
    Value(ValueCommands),
}

/// Commands of `counter value`.
#[derive(Clone, Debug, Subcommand)]
pub enum ValueCommands {
    /// Print a shared value.
    ///
    /// Example: quorate counter value get limits
    Get {
        /// Name of the value.
        key: String,
        /// How it is printed.
        #[command(flatten)]
        form: Form,
        /// Instance of the recipe.
        #[command(flatten)]
        instance: Instance,
    },
    /// Set a shared value, and print its version.
    ///
    /// Example: quorate counter value set limits '{"rate":5}' --version 1042
    Set {
        /// Name of the value.
        key: String,
        /// Text or bytes, stored unchanged; - reads standard input.
        value: OsString,
        /// Accept only valid JSON, and store it without whitespace and with its fields sorted.
        #[arg(long)]
        json: bool,
        /// Set it only if this is its version; 0: only if it doesn't exist.
        #[arg(long)]
        version: Option<u64>,
        /// Instance of the recipe.
        #[command(flatten)]
        instance: Instance,
    },
    /// Delete a shared value.
    ///
    /// Example: quorate counter value rm limits
    Rm {
        /// Name of the value.
        key: String,
        /// Delete it only if this is its version.
        #[arg(long)]
        version: Option<u64>,
        /// Instance of the recipe.
        #[command(flatten)]
        instance: Instance,
    },
}

/// Runs a `counter` command.
///
/// Errors: NotFound; Conflict if the current value isn't the expected one; Failed for a sum out of
/// bounds, or too few tokens.
pub async fn run(globals: &Globals, command: Commands) -> Outcome {
    let output = globals.output();

    match command {
        Commands::Add { key, delta, min, max, instance } => {
            let sum = write(globals, async |client| {
                number(client, &key, &instance).add_within(delta, min, max).await
            });
            print(output, "value", sum.await?.into())
        }
        Commands::Get { key, instance } => {
            let client = connect::reader(globals).await?;
            match number(&client, &key, &instance).get().await? {
                Some(value) => print(output, "value", value.into()),
                None => Err(not_found(format!("{key}: there is no such number"))),
            }
        }
        Commands::Ls { instance } => {
            let kinds = [("n", "number"), ("v", "value"), ("b", "bucket"), ("i", "ids")];
            names::show_kinds(globals, instance.name("counter"), &kinds).await
        }
        Commands::Set { key, number: new_number, expect, absent, instance } => {
            let swapped = write(globals, async |client| {
                let number = number(client, &key, &instance);
                if expect.is_none() && !absent {
                    return number.set(new_number).await.map(|_| Ok(()));
                }
                number.compare_and_set(expect, new_number).await
            });
            swapped.await?.map_err(|current| {
                let is = current.map_or_else(|| "not there".into(), |current| current.to_string());
                Failure::new(Exit::Conflict, format!("{key}: it is {is}"))
            })
        }
        Commands::Rm { key, instance } => {
            write(globals, async |client| number(client, &key, &instance).delete().await).await
        }
        Commands::Take { key, capacity, refill, per, tokens, instance } => {
            let result = write(globals, async |client| {
                client
                    .bucket(&key, capacity, refill, per)
                    .on(instance.name("counter"))
                    .take(tokens)
                    .await
            });
            match result.await? {
                Ok(remaining) => print(output, "left", remaining.into()),
                Err(wait) => {
                    Err(Failure::failed(format!("{key}: too few tokens; try again in {wait:?}")))
                }
            }
        }
        Commands::Ids { key, count, instance } => {
            let ids = write(globals, async |client| {
                let mut source = client.ids(&key, count).on(instance.name("counter"));
                let mut ids = Vec::new();
                for _ in 0..count {
                    ids.push(source.next().await?);
                }
                Ok(ids)
            });
            let ids: Vec<Value> = ids.await?.into_iter().map(id).collect();
            output.show(&ids)
        }
        Commands::Value(command) => run_value(globals, command).await,
    }
}

/// Runs a `counter value` command.
async fn run_value(globals: &Globals, command: ValueCommands) -> Outcome {
    let output = globals.output();
    match command {
        ValueCommands::Get { key, form, instance } => {
            let found = shared(&connect::reader(globals).await?, &key, &instance)
                .get_as::<Payload>()
                .await?;
            match found.value {
                Some(value) if output.is_json() => output.show(
                    &Row::new(output)
                        .with_payload("value", Some(&value))
                        .with("version", id(found.version)),
                ),
                Some(value) => form.print(output, &value),
                None => Err(not_found(format!("{key}: there is no such value"))),
            }
        }
        ValueCommands::Set { key, value, json: only_json, version, instance } => {
            let new_value = if only_json {
                values::json(&value)?
            } else {
                values::payload(globals, &value, VALUE_MAX_BYTES)?
            };
            let version = write(globals, async |client| {
                shared(client, &key, &instance).set(new_value, version).await
            })
            .await?;
            print(output, "version", id(version))
        }
        ValueCommands::Rm { key, version, instance } => {
            write(globals, async |client| shared(client, &key, &instance).delete(version).await)
                .await
        }
    }
}

/// Prints a single result: as a field of an object for programs, and alone for people.
fn print(output: Output, field: &str, value: Value) -> Outcome {
    if output.is_json() {
        output.show(&json!({field: value}))
    } else {
        output.line(&value.as_str().map_or_else(|| value.to_string(), str::to_owned))
    }
}

fn number(client: &Client, key: &str, instance: &Instance) -> Counter {
    client.counter(key).on(instance.name("counter"))
}

fn shared(client: &Client, key: &str, instance: &Instance) -> Shared {
    client.shared_value(key).on(instance.name("counter"))
}

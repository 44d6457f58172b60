//! The service in this process, driven by initiators on our own engine.

mod chap;
mod config;
mod connections;
mod copying;
mod door;
mod doubt;
mod epoch;
mod erasing;
mod farewell;
mod functions;
mod load;
mod operator;
mod order;
mod physical;
mod planted;
mod power;
mod quiesce;
mod site;
mod stuck;
mod support;

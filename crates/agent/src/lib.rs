//! The agent that runs beside an application.

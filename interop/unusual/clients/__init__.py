"""The programs that run the clients. `unusual.programs` describes their input and output."""

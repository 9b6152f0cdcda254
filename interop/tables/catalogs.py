"""An external REST catalog: Apache Iceberg's own implementation, with its tables in a directory."""

from pathlib import Path

from harness.environment import CACHE
from harness.java import QUICK_JVM
from harness.server import Server

CLASSES = CACHE / "iceberg-catalog"


class JavaCatalog(Server):
    """It keeps its tables across a kill, and logs each request with its status."""

    def __init__(self, folder: Path, name: str = "java-catalog") -> None:
        super().__init__(name, folder)
        self.url = f"http://{self.address}"
        self.warehouse = folder / "warehouse"
        self.warehouse.mkdir()
        # SQLite unpacks its native library into the temporary directory, where a killed JVM would leave it.
        self.command = ["java", *QUICK_JVM, f"-Djava.io.tmpdir={folder}", "-cp", f"{CLASSES}:{CLASSES}/libs/*",
                        "org.apache.iceberg.rest.Catalog", str(self.port), str(self.warehouse)]

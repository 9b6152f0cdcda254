import io.aiven.kafka.tieredstorage.storage.BytesRange;
import io.aiven.kafka.tieredstorage.storage.ObjectKey;
import io.aiven.kafka.tieredstorage.storage.StorageBackendException;
import io.aiven.kafka.tieredstorage.storage.filesystem.FileSystemStorage;
import java.io.InputStream;

/** Aiven's directory backend with the GET delay of src/store/bucket.rs. */
public class SlowStorage extends FileSystemStorage {
    @Override
    public InputStream fetch(ObjectKey key) throws StorageBackendException {
        delay();
        return super.fetch(key);
    }

    @Override
    public InputStream fetch(ObjectKey key, BytesRange range) throws StorageBackendException {
        delay();
        return super.fetch(key, range);
    }

    private static void delay() throws StorageBackendException {
        try {
            Thread.sleep(50);
        } catch (InterruptedException error) {
            throw new StorageBackendException("interrupted", error);
        }
    }
}

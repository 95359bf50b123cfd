package tenure.oracle;

import jakarta.persistence.Entity;
import jakarta.persistence.Id;
import jakarta.persistence.Table;
import java.util.UUID;

@Entity
@Table(name = "entries")
class Entry {
  @Id String id = UUID.randomUUID().toString();
  String trial;
  String name;
}

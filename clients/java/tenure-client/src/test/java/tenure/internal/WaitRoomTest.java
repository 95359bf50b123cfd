package tenure.internal;

import static org.assertj.core.api.Assertions.assertThat;

import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;

/** A waiter polls only while it has no seat. */
class WaitRoomTest {
  @Test
  void nobodyPollsUntilTheLimitIsExceeded() {
    WaitRoom room = new WaitRoom(null, 128);
    List<CompletableFuture<WaitRoom.Seat>> seats = Stream.generate(room::enter).limit(128).toList();
    assertThat(seats).allMatch(CompletableFuture::isDone);
    for (var seat : seats) {
      room.leave(seat);
      assertThat(room.enter()).as("the next request of a waiter whose turn has ended").isDone();
    }
    assertThat(room.enter()).isNotDone();
  }
}

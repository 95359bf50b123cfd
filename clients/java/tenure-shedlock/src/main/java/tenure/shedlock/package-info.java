/** Locks for ShedLock. Start at {@link tenure.shedlock.TenureLockProvider}. */
package tenure.shedlock;

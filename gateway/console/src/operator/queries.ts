// What several pages ask. None asks `/admin/v1/regions` or `/admin/v1/hashes`: they read every session.

import { useQuery } from '@tanstack/react-query';
import { api, data } from '../api/client';

/** The cluster as the answering node sees it. The node answers from memory. */
export const useCluster = () =>
  useQuery({ queryKey: ['cluster'], queryFn: () => data(api.GET('/admin/v1/cluster')), refetchInterval: 2000 });

/** The scheduled backups as the answering node sees them. */
export const useBackups = () =>
  useQuery({ queryKey: ['backups'], queryFn: () => data(api.GET('/admin/v1/backups')), refetchInterval: 5000 });

/** All plans. */
export const usePlans = () => useQuery({ queryKey: ['plans'], queryFn: () => data(api.GET('/admin/v1/plans')) });

import { QueryClientProvider } from '@tanstack/react-query';
import { createRoot } from 'react-dom/client';
import { queryClient } from './api/queries';
import { followOtherTabs } from './api/tabs';
import { OperatorConsole } from './operator/console';
import { applyTheme } from './shell/theme';
import './styles/index.css';
import { TenantConsole } from './tenant/console';

applyTheme();
followOtherTabs();
createRoot(document.getElementById('root')!).render(
  <QueryClientProvider client={queryClient}>
    {document.documentElement.dataset.console === 'operator' ? <OperatorConsole /> : <TenantConsole />}
  </QueryClientProvider>,
);
